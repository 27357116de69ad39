"""Inspects the host without changing it. The testbed interprets the results."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import sys
import time
from pathlib import Path

import system
from channel import Message
from journal import LOCK, TABLE, Journal

# The fixed inode numbers of the kernel's initial namespaces.
INITIAL_NAMESPACES = {"pid": 0xEFFFFFFC, "user": 0xEFFFFFFD}
# Time to wait for a run that is already cleaning up.
CLOSING_SECONDS = 30
LISTEN = "0A"


def inspect(request: Message) -> Message:
    journal = Journal(request["directory"])
    deadline = time.monotonic() + CLOSING_SECONDS
    while locked() and journal.recorded().get("closing") and time.monotonic() < deadline:
        time.sleep(0.1)
    status = dict(line.split(":", 1) for line in system.read("/proc/self/status").splitlines())
    sockets = [line.split() for file in ("tcp", "tcp6") for line in system.read(f"/proc/net/{file}").splitlines()[1:]]
    link = interface(request["address"])
    qdiscs = json.loads(output("tc", "-json", "qdisc", "show", "dev", link["ifname"]) or "[]") if link else []
    with open(sys.executable, "rb") as program:
        machine = int.from_bytes(program.read(20)[18:], "little")
    return {
        "boot_id": system.boot_id(),
        "network_namespace": os.stat("/proc/self/ns/net").st_ino,
        "whole_machine": whole_machine(),
        "rights": int(status["CapEff"], 16),
        "machine": machine,
        "glibc": glibc(),
        "missing": [name for name in request["programs"] if not shutil.which(name)],
        "listening": [int(row[1].rpartition(":")[2], 16) for row in sockets if row[3] == LISTEN],
        "mac": link.get("address", "") if link else None,
        "ssh_port": int(sys.argv[1].split()[-1]) if any(sys.argv[1:]) else None,
        "busy": locked(),
        "leftovers": os.path.exists(journal.commands) or has_table(),
        "foreign_directory": os.path.lexists(journal.directory) and not os.path.exists(journal.commands),
        "nftables": output("unshare", "--net", "nft", f"table {TABLE}") is not None,
        "netem": output("unshare", "--net", "tc", "qdisc", "add", "dev", "lo", "root", "netem") is not None,
        "custom_qdisc": any(it.get("root") and it["handle"] != "0:" for it in qdiscs),
        "loop_devices": os.access("/dev/loop-control", os.W_OK) and bool(shutil.which("mkfs.ext4")),
        "sysrq": Path("/proc/sysrq-trigger").is_file(),
    }


def output(*argv: str) -> bytes | None:
    try:
        return system.run(*argv)
    except OSError:
        return None


def locked() -> bool:
    return f"@{LOCK}" in system.read("/proc/net/unix").split()


def has_table() -> bool:
    return output("nft", f"list table {TABLE}") is not None


def interface(address: str | None) -> Message:
    links = json.loads(output("ip", "-json", "address") or "[]") if address else []
    return next((link for link in links if any(it.get("local") == address for it in link["addr_info"])), {})


def glibc() -> int | None:
    """Returns the minor version of the GNU C library."""
    with contextlib.suppress(OSError, ValueError, IndexError):
        return int((os.confstr("CS_GNU_LIBC_VERSION") or "").split(".")[1])
    return None


def whole_machine() -> bool:
    """Returns true only outside any container: with the kernel's first namespaces and the root directory of init."""
    try:
        initial = all(os.stat(f"/proc/self/ns/{kind}").st_ino == number for kind, number in INITIAL_NAMESPACES.items())
        return initial and all(os.path.samefile(f"/proc/self/{it}", f"/proc/1/{it}") for it in ("ns/net", "ns/mnt", "root"))
    except OSError:
        return False
