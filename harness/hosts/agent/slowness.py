"""Slows the syncs or the processor of running programs, whatever their language."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import threading
from pathlib import Path

import system

# The period of a quota of Linux's scheduler.
PERIOD_SECONDS = 0.1
SYNCS = "fsync,fdatasync"


class SlowSyncs:
    """Delays each sync of a process until `end`, which also releases those that wait."""

    def __init__(self, pid: int, delay_us: int) -> None:
        tracing = ["-qq", "-f", "-o", os.devnull, "-e", f"trace={SYNCS}", "-e", f"inject={SYNCS}:delay_enter={delay_us}"]
        argv = ["setpriv", "--pdeathsig", "KILL", "--", "strace", *tracing, "-p", str(pid)]
        self.tracer = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def end(self) -> None:
        self.tracer.terminate()
        self.tracer.wait()


class Starvation:
    """Lets a process run for only a share of each period until `end`. Unlike a cgroup, it needs no rights."""

    def __init__(self, pid: int, permille: int) -> None:
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.throttle, args=(pid, PERIOD_SECONDS * permille / 1000), daemon=True)
        self.thread.start()

    def throttle(self, pid: int, running_seconds: float) -> None:
        while not self.ended.wait(running_seconds):
            system.send_signal(pid, signal.SIGSTOP)
            self.ended.wait(PERIOD_SECONDS - running_seconds)
            system.send_signal(pid, signal.SIGCONT)

    def end(self) -> None:
        self.ended.set()
        self.thread.join()


def has_file_in(pid: int, directory: Path) -> bool:
    """Returns whether a process uses a disk. Tracing slows all its calls, so others are spared."""
    for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
        with contextlib.suppress(OSError):
            if descriptor.readlink().is_relative_to(directory):
                return True
    return False
