"""Local hosts and the switch between them. Their namespaces have no names, so they vanish with their processes."""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import channel
import system
from channel import Message
from system import call

NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWPID, NEWNET = 0x20000, 0x2000000, 0x4000000, 0x8000000, 0x20000000, 0x40000000
RDONLY, REMOUNT, BIND, REC, PRIVATE, SHARED = 1, 0x20, 0x1000, 0x4000, 0x40000, 0x100000
PR_CAPBSET_DROP, CAP_SYS_BOOT, CAP_SYS_TIME = 24, 22, 25
CAPABILITY_VERSION = 0x20080522
BLOCKS = 250
CGROUPS = Path("/sys/fs/cgroup")
# The kubelet sets these for the whole kernel, unless they seem to have these values already.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}


def ip(*commands: str) -> None:
    system.run("ip", "-batch", "-", text="\n".join(commands) + "\n")


@contextlib.contextmanager
def network(namespace: int) -> Iterator[str]:
    """Enters a network namespace temporarily, and yields a path to the previous one."""
    own = os.open("/proc/self/ns/net", os.O_RDONLY)
    call("setns", namespace, NEWNET)
    try:
        yield f"/proc/{os.getpid()}/fd/{own}"
    finally:
        call("setns", own, NEWNET)
        os.close(own)
        os.close(namespace)


def switch() -> None:
    """Holds a bridge until the testbed closes. The bridge is also the hosts' gateway, and forwards nothing."""
    testbed = os.open("/proc/self/ns/net", os.O_RDONLY)
    call("unshare", NEWNET)
    Path("/proc/sys/net/ipv4/ip_forward").write_text("0")
    with network(testbed) as own:
        block = claim_block(own)
        ip(f"address add 10.231.{block}.1/24 dev seatrial{block}", f"link set seatrial{block} up")
    ip("link add br0 up type bridge", f"address add 10.231.{block}.254/24 dev br0", "link set testbed master br0 up")
    channel.ready({"block": block, "pid": os.getpid()})
    channel.receive()
    ip("link del testbed")


def claim_block(namespace: str) -> int:
    """Returns a free block of addresses. The name of the link is the lock against concurrent runs."""
    routes = system.run("ip", "route").decode()
    for block in ((os.getpid() + step) % BLOCKS for step in range(BLOCKS)):
        if f"10.231.{block}." not in routes:
            try:
                ip(f"link add seatrial{block} type veth peer name testbed netns {namespace}")
                return block
            except OSError as error:
                if "File exists" not in str(error):
                    raise
    raise OSError("all of 10.231.0.0/16 is in use; wait for the end of other runs")


def host(request: Message, serve: Callable[[], None]) -> int:
    """Runs `serve` on a new host, and then removes its files and cgroups."""

    def init() -> int:
        folder = os.open(request["folder"], os.O_RDONLY)
        mount_files(files)
        mount_cgroups(hierarchies)
        protect_kernel()
        call("mount", None, "/", None, REC | SHARED, None)
        code = system.supervise(serve)
        # The copy only helps to understand a failed trial, so it may be incomplete.
        with contextlib.suppress(OSError):
            os.fchdir(folder)
            os.makedirs(request["name"], exist_ok=True)
            system.run("cp", "--archive", "--one-file-system", "--sparse=always", Path(request["directory"], "disk"), request["name"])
        return code

    def enter() -> int:
        for group in groups:
            (group / "cgroup.procs").write_text("0")
        call("unshare", NEWNET | NEWUTS | NEWIPC | NEWCGROUP | NEWNS)
        call("mount", None, "/", None, REC | PRIVATE, None)
        for group in groups:
            # With cgroup v2, a group that has processes cannot give controllers to its children.
            (create_cgroup(group / "init") / "cgroup.procs").write_text("0")
        socket.sethostname(request["name"])
        plug_in(request)
        call("unshare", NEWPID)
        return system.supervise(init)

    hierarchies = [it for it in system.mounts() if it[1] in ("cgroup", "cgroup2") and CGROUPS in (it[0], it[0].parent)]
    groups: list[Path] = []
    with contextlib.ExitStack() as cleanup:
        files = Path(tempfile.mkdtemp(prefix=f"{request['name']}-", dir=request["folder"]))
        cleanup.callback(system.remove, files)
        for path, kind, options in hierarchies:
            groups.append(create_cgroup(parent_cgroup(path, kind, options) / f"seatrial-{files.name}"))
            cleanup.callback(remove_cgroup, groups[-1])
        return system.supervise(enter)


def plug_in(request: Message) -> None:
    own = request["peers"][request["name"]]
    block, _, number = own["address"].rpartition(".")
    with network(os.open(f"/proc/{request['switch']}/ns/net", os.O_RDONLY)) as namespace:
        ip(f"link add port{number} type veth peer name eth0 address {own['mac']} netns {namespace}", f"link set port{number} master br0 up")
    ip("link set lo up", f"address add {own['address']}/24 dev eth0", "link set eth0 up", f"route add default via {block}.254")


def mount_files(files: Path) -> None:
    # The mounts below may hide the path of this directory.
    os.chdir(files)
    for kind, path in (("proc", "/proc"), ("sysfs", "/sys")):
        call("mount", kind, path, kind, 0, None)
    call("mount", "tmpfs", "/run", "tmpfs", 0, "mode=755")
    for name in ("lib", "log"):
        os.mkdir(name)
        call("mount", name, f"/var/{name}", None, BIND, None)
    for path in filter(os.path.isdir, ("/etc", "/opt", "/usr/libexec")):
        upper, work = f"/run/overlays{path}/upper", f"/run/overlays{path}/work"
        os.makedirs(upper)
        os.makedirs(work)
        call("mount", "overlay", path, "overlay", 0, f"lowerdir={path},upperdir={upper},workdir={work}")
    # The machine's name servers are out of reach, and a link into /run would dangle.
    for name, text in (("resolv.conf", ""), ("hosts", f"127.0.0.1 localhost {socket.gethostname()}\n")):
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(text)
    os.chdir("/")


def protect_kernel() -> None:
    """Keeps the host's programs from changing the clock and settings of the shared kernel, and from rebooting it."""
    for path in ("/proc/sys/vm", "/proc/sys/kernel", "/proc/sys/fs"):
        call("mount", path, path, None, BIND, None)
        call("mount", None, path, None, BIND | REMOUNT | RDONLY, None)
    for name, value in KUBELET_SYSCTLS.items():
        if os.path.exists(f"/proc/sys/{name}"):
            copy = Path("/run/sysctls", name)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(f"{value}\n")
            call("mount", copy, f"/proc/sys/{name}", None, BIND, None)
    if os.path.exists("/proc/sysrq-trigger"):
        call("mount", "/dev/null", "/proc/sysrq-trigger", None, BIND, None)
    drop_kernel_rights()


def drop_kernel_rights() -> None:
    """Drops the capabilities to set the clock and to reboot, for this process and its descendants."""
    header, sets = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0), (ctypes.c_uint32 * 6)()
    failed = system.LIBC.capget(header, sets)
    for right in (CAP_SYS_BOOT, CAP_SYS_TIME):
        call("prctl", PR_CAPBSET_DROP, right, 0, 0, 0)
        # The lower words of the effective, permitted and inheritable sets.
        for index in range(3):
            sets[index] &= ~(1 << right)
    if failed or system.LIBC.capset(header, sets):
        raise OSError("cannot drop CAP_SYS_TIME and CAP_SYS_BOOT")


def parent_cgroup(hierarchy: Path, kind: str, options: str) -> Path:
    """Returns the testbed's cgroup, so that its limits apply. With cgroup v2, only the root can be the parent."""
    for _, controllers, path in (line.split(":", 2) for line in system.read("/proc/self/cgroup").splitlines()):
        own = hierarchy / path.lstrip("/")
        if kind == "cgroup" and controllers.split(",")[0] in options.split(",") and own.is_dir():
            return own
    return hierarchy


def create_cgroup(group: Path) -> Path:
    group.mkdir()
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (group / name).exists():
            (group / name).write_text(system.read(group.parent / name))
    return group


def mount_cgroups(hierarchies: list[tuple[Path, str, str]]) -> None:
    if all(path != CGROUPS for path, _, _ in hierarchies):
        call("mount", "tmpfs", CGROUPS, "tmpfs", 0, "mode=755")
    for path, kind, options in hierarchies:
        path.mkdir(exist_ok=True)
        controllers = [it for it in options.split(",") if it in path.name.split(",") or it.startswith("name=")]
        call("mount", kind, path, kind, 0, ",".join(controllers))
        for alias in set(path.name.split(",")) - {path.name}:
            (CGROUPS / alias).symlink_to(path.name)


def remove_cgroup(group: Path) -> None:
    # A group stays busy for a moment after its last process has ended.
    for _ in range(100):
        with contextlib.suppress(OSError):
            for path, _, _ in os.walk(group, topdown=False):
                os.rmdir(path)
            return
        time.sleep(0.05)
    raise OSError(f"cannot remove the cgroup {group}")
