"""The program that serves the testbed on each host. It needs Python 3.9 and is never written to the host's disk.

A supervisor waits for the agent and undoes the run, however the agent ends.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import signal
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path

import channel
import facts
import namespaces
import system
from channel import Message, Outbox
from journal import Journal, lock, set_table
from leases import Leases, nanoseconds
from programs import Process

# The testbed pings every second. It is considered disconnected after this long without a request.
SILENCE_SECONDS = 120
# The file is sparse. etcd alone allocates 128 MiB ahead.
DISK_BYTES = 2 << 30
READ_BYTES = 64 << 20
# Time for the last messages to leave the machine.
REBOOT_SECONDS = 0.5
PR_SET_CHILD_SUBREAPER = 36
LOOP_CTL_GET_FREE = 0x4C82


def main() -> None:
    os.environ["PATH"] = os.environ.get("PATH", os.defpath) + ":/usr/local/sbin:/usr/sbin:/sbin"
    os.umask(0o022)
    channel.write(b"\nseatrial agent\n")
    os._exit(system.report(lambda: begin(channel.receive()[0])))


def begin(request: Message) -> int:
    if request["op"] == "inspect":
        channel.ready(facts.inspect(request))
    elif request["op"] == "switch":
        namespaces.switch()
    elif request["op"] == "clean":
        return clean(Journal(request["directory"]))
    elif request["op"] == "serve":
        return serve(request, Journal(request["directory"]))
    return 0


def clean(journal: Journal) -> int:
    with lock():
        if facts.has_table():
            set_table([])
        if journal.commands.exists():
            system.call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            # The recorded commands may need their data. An image that was never formatted has none.
            with contextlib.suppress(OSError):
                mount_disk(journal.directory)
            if journal.undo():
                return 1
    channel.ready()
    return 0


def serve(setup: Message, journal: Journal) -> int:
    def work() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if setup["switch"]:
            journal.create()
        if not setup["rebooted_from"]:
            create_disk(journal.directory, setup["disk"])
        mount_disk(journal.directory)
        channel.ready(system.boot_id())
        Agent(setup, journal).serve()

    # Supervisors outlive the agent. Unlike SIG_IGN, a handler is not inherited by programs.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    if setup["switch"]:
        return namespaces.host(setup, work)
    with lock() if setup["remote"] else contextlib.nullcontext():
        if not setup["rebooted_from"]:
            journal.create()
        elif setup["rebooted_from"] == system.boot_id():
            raise OSError("the host has not rebooted")
        elif not journal.commands.exists():
            raise OSError(f"{journal.directory} has not survived the reboot; choose a directory on a disk")
        system.call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        return system.supervise(work) | journal.undo(keep_files=not setup["remote"])


def create_disk(directory: Path, own_file_system: bool) -> None:
    (directory / "disk").mkdir()
    if own_file_system:
        image = directory / "disk.img"
        image.touch(0o600)
        os.truncate(image, DISK_BYTES)
        system.run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard", image)


def mount_disk(directory: Path) -> None:
    if not (directory / "disk.img").exists() or (directory / "disk").is_mount():
        return
    with open("/dev/loop-control", "rb") as control:
        # In a container, new loop devices do not appear in /dev. The lock keeps other hosts from taking this one.
        fcntl.flock(control, fcntl.LOCK_EX)
        name = f"loop{fcntl.ioctl(control, LOOP_CTL_GET_FREE)}"
        if not os.path.exists(f"/dev/{name}"):
            system.run("mknod", "-m", "600", f"/dev/{name}", "b", *system.read(f"/sys/block/{name}/dev").split(":"))
        system.run("mount", "-t", "ext4", "-o", "loop,noinit_itable", directory / "disk.img", directory / "disk")


class Agent:
    """Handles the request `op` with the method `on_op`. Requests with a `call` number get a response."""

    def __init__(self, setup: Message, journal: Journal) -> None:
        self.journal, self.outbox = journal, Outbox()
        self.processes: dict[str, Process] = {}
        self.leases = Leases(setup, journal, self.outbox, self.processes)
        self.sockets: dict[int, socket.socket] = {}
        self.files: dict[int, int] = {}
        # Guards processes and leases.
        self.lock = threading.Lock()
        self.alarm, self.bell = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self.heard = time.monotonic()

    def serve(self) -> None:
        # If a fault cannot be healed here, the supervisor takes over.
        channel.spawn(lambda: os._exit(system.report(self.keep_time)))
        while True:
            request, data = channel.receive()
            self.heard = time.monotonic()
            if request["op"] == "close":
                break
            request["data"] = data
            handler = getattr(self, f"on_{request['op']}")
            if "call" in request:
                channel.spawn(self.answer, handler, request)
                continue
            try:
                with self.lock:
                    handler(request)
            except OSError as error:
                self.outbox.send("failed", cause=str(error))
        # The lock stays held, so that nothing starts again.
        self.lock.acquire()
        self.end_all()

    def keep_time(self) -> None:
        while time.monotonic() - self.heard < SILENCE_SECONDS:
            with self.lock:
                seconds = self.leases.expire()
            # Before Python 3.11, the timeouts of locks follow the wall clock. That of select never does.
            if select.select([self.alarm], [], [], seconds)[0]:
                os.read(self.alarm, channel.CHUNK_BYTES)
        raise OSError(f"the testbed was silent for {SILENCE_SECONDS} s")

    def wake(self) -> None:
        channel.write(b"!", self.bell)

    def answer(self, handler: Callable[[Message], bytes | None], request: Message) -> None:
        try:
            data = handler(request)
            if data and len(data) > READ_BYTES:
                raise OSError(f"the answer is longer than {READ_BYTES} bytes")
            self.outbox.send("response", data or b"", call=request["call"], found=data is not None)
        except (OSError, ValueError) as error:
            self.outbox.send("response", call=request["call"], found=False, error=str(error))

    def end_all(self) -> None:
        for process in self.processes.values():
            process.start_pending = False
            process.signal(signal.SIGKILL)
        self.leases.end(list(self.leases.current))

    def on_ping(self, request: Message) -> None:
        self.outbox.send("pong", sent_ns=request["sent_ns"])

    def on_start(self, request: Message) -> None:
        name = request["process"]
        self.processes.setdefault(name, Process(name, self.outbox, self.wake)).request_start(request["command"])
        self.leases.apply()

    def on_signal(self, request: Message) -> None:
        if process := self.processes.get(request["process"]):
            process.start_pending = False
            process.signal(signal.SIGKILL if request["signal"] == "kill" else signal.SIGTERM)

    def on_lease(self, request: Message) -> None:
        self.wake()
        self.leases.grant(request["lease"], request["fault"]["kind"], request["fault"].get("fault"), nanoseconds(request["duration"]))

    def on_heal(self, request: Message) -> None:
        self.leases.end([request["lease"]])

    def on_wipe(self, request: Message) -> None:
        path, directory = Path(request["path"]).resolve(), self.journal.directory.resolve()
        if directory not in path.parents or path == directory / "disk":
            raise OSError(f"cannot wipe {path}: it is not a data directory below {directory}")
        system.remove(path)

    def on_reboot(self, _: Message) -> None:
        """Resets the machine without flushing its caches. Stops processes first, so that the testbed knows when."""
        self.leases.require_own_kernel()
        with open("/proc/sysrq-trigger", "wb", buffering=0) as trigger:
            self.end_all()
            time.sleep(REBOOT_SECONDS / 2)
            self.outbox.send("rebooting")
            time.sleep(REBOOT_SECONDS / 2)
            trigger.write(b"b")

    def on_run(self, request: Message) -> bytes:
        return system.run_command(request["command"])

    def on_defer(self, request: Message) -> None:
        self.journal.append(json.dumps(request["command"]) + "\n")

    def on_write(self, request: Message) -> None:
        path = Path(request["path"])
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(path, "ab" if request["append"] else "wb", opener=lambda name, flags: os.open(name, flags, request["mode"])) as file:
            file.write(request["data"])
            file.flush()
            # Files of /proc and /sys have no blocks, and cannot be synced.
            if os.fstatvfs(file.fileno()).f_blocks:
                os.fsync(file)

    def on_read(self, request: Message) -> bytes | None:
        with contextlib.suppress(FileNotFoundError), open(request["path"], "rb") as file:
            return file.read(READ_BYTES + 1)
        return None

    def on_hold(self, request: Message) -> None:
        with contextlib.suppress(FileNotFoundError):
            self.files[request["file"]] = os.open(request["path"], os.O_RDONLY | os.O_NONBLOCK)

    def on_read_held(self, request: Message) -> bytes | None:
        file = self.files.get(request["file"])
        return None if file is None else self.on_read({"path": f"/proc/self/fd/{file}"})

    def on_release(self, request: Message) -> None:
        if request["file"] in self.files:
            os.close(self.files.pop(request["file"]))

    def on_connect(self, request: Message) -> None:
        stream = socket.socket(socket.AF_UNIX)
        # A paused server must not block the agent. After a failure the first read fails too.
        stream.setblocking(False)
        with contextlib.suppress(OSError):
            stream.connect(request["path"])
        stream.setblocking(True)
        self.sockets[request["stream"]] = stream
        channel.spawn(self.relay, request["stream"], stream)

    def relay(self, number: int, stream: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := stream.recv(channel.CHUNK_BYTES):
                self.outbox.stream("data", data, stream=number)
        self.outbox.send("data", stream=number)
        with self.lock:
            self.sockets.pop(number).close()

    def on_data(self, request: Message) -> None:
        """Forwards data. Closes the connection if the data is empty or the server has stopped reading."""
        if stream := self.sockets.get(request["stream"]):
            with contextlib.suppress(OSError):
                if request["data"] and stream.send(request["data"], socket.MSG_DONTWAIT) == len(request["data"]):
                    return
            with contextlib.suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)
