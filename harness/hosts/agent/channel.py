"""Messages to and from the testbed: a line of JSON, followed by `size` bytes."""

from __future__ import annotations

import contextlib
import json
import os
import queue
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

Message = dict[str, Any]

CHUNK_BYTES = 65536
# Chunks of logs and sockets that may wait for a slow testbed.
BACKLOG = 1024


def receive() -> tuple[Message, bytes]:
    """Returns the next request. The end of the input is a request to close."""
    line = sys.stdin.buffer.readline()
    if not line.endswith(b"\n"):
        return {"op": "close"}, b""
    request = json.loads(line)
    return request, sys.stdin.buffer.read(request["size"])


def encode(kind: str, data: bytes = b"", **fields: Any) -> bytes:
    return json.dumps({"kind": kind, "at_ns": time.monotonic_ns(), "size": len(data), **fields}).encode() + b"\n" + data


def write(data: bytes, descriptor: int = 1) -> None:
    # The host must clean up even if the testbed has disconnected.
    with contextlib.suppress(OSError):
        while data:
            data = data[os.write(descriptor, data) :]


def ready(value: object = None) -> None:
    """Responds to the first request."""
    write(encode("ready", json.dumps(value).encode()))


def spawn(work: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Outbox:
    """Sends from a separate thread, so that a testbed that stops reading cannot delay the expiry of a lease."""

    def __init__(self) -> None:
        self.queue: queue.Queue[bytes] = queue.Queue()
        spawn(self.drain)

    def drain(self) -> None:
        while True:
            write(self.queue.get())

    def send(self, kind: str, data: bytes = b"", **fields: Any) -> None:
        self.queue.put(encode(kind, data, **fields))

    def stream(self, kind: str, data: bytes, **fields: Any) -> None:
        """Sends, and waits while the backlog is full."""
        self.send(kind, data, **fields)
        while self.queue.qsize() > BACKLOG:
            time.sleep(0.05)
