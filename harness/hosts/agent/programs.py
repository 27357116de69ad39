"""The processes that the testbed starts, and their output."""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import shutil
import signal
import subprocess
from collections.abc import Callable

import channel
import system
from channel import Message, Outbox

F_GETPIPE_SZ = 1032
# Interval at which a refused output checks whether its fault has ended.
REFUSAL_SECONDS = 0.05


class Process:
    """A command with at most one running instance. `changed` is called from another thread after each exit."""

    def __init__(self, name: str, outbox: Outbox, changed: Callable[[], None]) -> None:
        self.name, self.outbox, self.changed = name, outbox, changed
        self.command: Message = {}
        # It stays set until the end is reported, so that the next start is reported after it.
        self.child: subprocess.Popen[bytes] | None = None
        self.start_pending = False
        self.signalled = False
        # The kind of the lease that refuses its output.
        self.log_fault: str | None = None

    def pid(self) -> int | None:
        child = self.child
        return child.pid if child and child.poll() is None else None

    def request_start(self, command: Message) -> None:
        if not shutil.which(command["argv"][0]):
            raise OSError(f"cannot start {self.name}: {command['argv'][0]} is not a program")
        self.command = command
        self.start_pending |= self.pid() is None

    def start_if_pending(self) -> None:
        if self.child or not self.start_pending:
            return
        self.start_pending = self.signalled = False
        output, sink = os.pipe()
        argv = ["setpriv", "--pdeathsig", "KILL", "--", *self.command["argv"]]
        self.outbox.send("started", process=self.name)
        env = {**os.environ, **self.command["env"]}
        self.child = subprocess.Popen(argv, env=env, stdin=subprocess.DEVNULL, stdout=sink, stderr=sink)
        os.close(sink)
        channel.spawn(self.follow, self.child, output, system.open_process(self.child.pid))

    def signal(self, number: int) -> None:
        """Sends SIGTERM once, or SIGKILL. After SIGKILL the process is gone, so its files can be removed."""
        child = self.child
        if child and child.poll() is None and (number == signal.SIGKILL or not self.signalled):
            self.signalled = True
            child.send_signal(number)
            if number == signal.SIGKILL:
                child.wait()

    def follow(self, child: subprocess.Popen[bytes], output: int, end: int) -> None:
        """Reports the output, then the exit. Children of the process may keep the pipe open for longer."""
        waiting, rest = {output, end}, b""
        while waiting:
            poll = select.poll()
            for descriptor in waiting:
                poll.register(descriptor, select.POLLIN)
            ready = dict(poll.poll())
            if self.log_fault and waiting == {output, end}:
                self.refuse_output(output, end)
            # The last output may have arrived between the checks of the two descriptors.
            ended, ready = end in ready, dict(poll.poll(0))
            if output in ready:
                data = os.read(output, fcntl.fcntl(output, F_GETPIPE_SZ))
                rest += data
                if not data:
                    waiting.remove(output)
            if rest[-1:] not in b"\n" and (ended or len(rest) - rest.rfind(b"\n") > channel.CHUNK_BYTES):
                rest += b"\n"
            lines, newline, rest = rest.rpartition(b"\n")
            if newline:
                self.outbox.stream("lines", lines + newline, process=self.name)
            if ended:
                waiting.remove(end)
                code = child.wait()
                self.outbox.send("ended", process=self.name, status=-code if code < 0 else code << 8, expected=self.signalled)
                self.child = None
                self.changed()
        os.close(output)
        os.close(end)

    def refuse_output(self, output: int, end: int) -> None:
        """Closes or fills the pipe until the fault or the process ends. A writing end keeps its content meanwhile."""
        writer = os.open(f"/proc/self/fd/{output}", os.O_WRONLY | os.O_NONBLOCK)
        if self.log_fault == "closed_log":
            os.dup2(writer, output, inheritable=False)
        else:
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(writer, b" " * (select.PIPE_BUF - 1) + b"\n")
        while self.log_fault and not select.select([end], [], [], REFUSAL_SECONDS)[0]:
            pass
        reader = os.open(f"/proc/self/fd/{writer}", os.O_RDONLY)
        os.dup2(reader, output, inheritable=False)
        os.close(reader)
        os.close(writer)
