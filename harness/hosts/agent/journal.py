"""The changes that a run has to undo. Each is recorded before it is made, so another process can undo it."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import signal
import socket
import time
from pathlib import Path

import system
from channel import Message

# An abstract socket, which the kernel releases however its owner ends.
LOCK = "seatrial-host"
TABLE = "inet seatrial"
QDISC = "5ea:"
# Time for killed processes to end, in steps of 20 ms.
KILL_ROUNDS = 500


def lock() -> socket.socket:
    held = socket.socket(socket.AF_UNIX)
    try:
        held.bind(f"\0{LOCK}")
    except OSError as error:
        raise OSError("another run is using this host; wait for its end") from error
    return held


def set_clock(offset_ns: int) -> None:
    """Sets the wall clock relative to the monotonic one. The hardware clock keeps the true time for the next boot."""
    time.clock_settime_ns(time.CLOCK_REALTIME, time.monotonic_ns() + offset_ns)


def set_table(rules: list[str]) -> None:
    """Replaces the packet filter atomically. It comes before connection tracking and before routing to pods."""
    chain = "\n".join(["type filter hook prerouting priority -450;", *rules])
    table = f"table {TABLE} {{\nchain faults {{\n{chain}\n}}\n}}\n" if rules else ""
    system.run("nft", "-f", "-", text=f"table {TABLE}\ndelete table {TABLE}\n{table}")


def remove_qdisc(device: str) -> None:
    if f"htb {QDISC}".encode() in system.run("tc", "qdisc", "show", "dev", device):
        system.run("tc", "qdisc", "del", "dev", device, "root")


class Journal:
    def __init__(self, directory: str) -> None:
        self.directory = Path(directory)
        # This file also marks the directory as one that may be removed.
        self.commands = self.directory / "seatrial-on-close"
        # No fault outlasts a reboot.
        self.faults = self.directory / f"seatrial-faults-{system.boot_id()}"

    def create(self) -> None:
        self.directory.mkdir(parents=True)
        self.append("")

    def append(self, line: str) -> None:
        with self.commands.open("a") as file:
            file.write(line)
            file.flush()
            os.fsync(file)

    def recorded(self) -> Message:
        return dict(json.loads(system.read(self.faults) or "{}"))

    def record(self, **changes: object) -> None:
        before = self.recorded()
        if before | changes != before:
            draft = self.faults.with_suffix(".new")
            draft.write_text(json.dumps(before | changes))
            draft.replace(self.faults)

    def undo(self, keep_files: bool = False) -> int:
        """Heals all faults and ends all processes. Removes the directory unless a step has failed."""
        faults = self.recorded()
        steps = [functools.partial(self.record, closing=True)]
        if faults.get("clock_ns") is not None:
            steps.append(functools.partial(set_clock, faults["clock_ns"]))
        if faults.get("table"):
            steps.append(functools.partial(set_table, []))
        if faults.get("qdisc"):
            steps.append(functools.partial(remove_qdisc, faults["qdisc"]))
        steps += [functools.partial(system.send_signal, pid, signal.SIGCONT) for pid in faults.get("paused", [])]
        failures = [system.report(step) for step in steps]
        failures += [system.report(self.run_commands), system.report(kill_descendants)]
        if not any(failures) and not keep_files:
            system.remove(self.directory)
        return max(failures)

    def run_commands(self) -> None:
        for line in system.read(self.commands).splitlines():
            with contextlib.suppress(OSError):
                system.run_command(json.loads(line))
                continue
            # A process that was killed a moment ago may still hold its locks.
            time.sleep(2)
            try:
                system.run_command(json.loads(line))
            except OSError as error:
                raise OSError(f"{error}; to skip this command, remove its line from {self.commands}") from error


def kill_descendants() -> None:
    """Kills children until there are none. Their orphans become children of this process, which is a subreaper."""
    for _ in range(KILL_ROUNDS):
        children = [pid for pid, status in system.processes("status") if f"\nPPid:\t{os.getpid()}\n" in status]
        if not children:
            return
        for pid in children:
            system.send_signal(pid, signal.SIGKILL)
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        time.sleep(0.02)
    raise OSError(f"the processes {children} do not end; reboot the host")
