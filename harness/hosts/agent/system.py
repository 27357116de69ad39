"""Programs, processes and mounts of the host."""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

from channel import Message, write

# An emulated machine needs a minute to stop its containers.
COMMAND_SECONDS = 120
LIBC = ctypes.CDLL(None, use_errno=True)
SYS_PIDFD_OPEN = 434


def call(function: str, *arguments: str | Path | int | None) -> int:
    """Makes a system call that Python 3.9 lacks, and returns its result."""
    values = [os.fsencode(it) if isinstance(it, (str, Path)) else ctypes.c_ulong(it or 0) for it in arguments]
    result: int = getattr(LIBC, function)(*values)
    if result < 0:
        raise OSError(f"{function}{arguments}: {os.strerror(ctypes.get_errno())}")
    return result


def open_process(pid: int) -> int:
    """Returns a descriptor that is readable once the process has ended. Portable builds of Python lack `os.pidfd_open`."""
    return call("syscall", SYS_PIDFD_OPEN, pid, 0)


def run(*argv: str | Path, text: str = "", env: dict[str, str] | None = None) -> bytes:
    """Runs a program with `text` as its input, and returns its output."""
    try:
        done = subprocess.run(argv, input=text.encode(), capture_output=True, env={**os.environ, **(env or {})}, timeout=COMMAND_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise OSError(f"{argv[0]} has not ended after {COMMAND_SECONDS} s") from error
    if done.returncode:
        raise OSError(f"{argv[0]} failed with status {done.returncode}: {done.stderr.decode(errors='replace').strip()[-2000:]}")
    return done.stdout


def run_command(command: Message) -> bytes:
    return run(*command["argv"], env=command["env"])


def report(work: Callable[[], int | None]) -> int:
    """Returns the exit code of `work`, and prints its error for the testbed."""
    try:
        return work() or 0
    except Exception as error:
        write(f"{error if isinstance(error, OSError) else repr(error)}\n".encode(), 2)
        return 1


def supervise(work: Callable[[], int | None]) -> int:
    """Runs `work` in a child, reaps orphans until that ends, and returns an exit code."""
    child = os.fork()
    if child == 0:
        os._exit(report(work))
    while True:
        pid, status = os.wait()
        if pid == child:
            return int(status != 0)


def read(path: str | Path) -> str:
    """Returns the text of a file, or nothing if it cannot be read."""
    try:
        return os.fsdecode(Path(path).read_bytes()).strip()
    except OSError:
        return ""


def processes(file: str) -> Iterator[tuple[int, str]]:
    """Yields the id of each process with one of its files in /proc."""
    return ((int(pid), read(f"/proc/{pid}/{file}")) for pid in os.listdir("/proc") if pid.isdigit())


def send_signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def mounts() -> list[tuple[Path, str, str]]:
    """Returns the path, type and options of each mount, oldest first."""
    rows = (line.split(" ") for line in read("/proc/self/mounts").split("\n"))
    return [(Path(re.sub(r"\\(\d{3})", lambda it: chr(int(it[1], 8)), row[1])), row[2], row[3]) for row in rows]


def remove(directory: Path) -> None:
    """Removes a directory, but not the contents of anything that is mounted in it."""
    while inside := [path for path, _, _ in mounts() if path.is_relative_to(directory.resolve())]:
        run("umount", "--lazy", inside[-1])
    run("rm", "-rf", "--one-file-system", "--", directory)


def boot_id() -> str:
    return read("/proc/sys/kernel/random/boot_id")
