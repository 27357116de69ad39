"""A gRPC server, and a client that checks every kind of call: echo.py serve IP, or echo.py call NODE."""

import queue
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

CERTIFICATE = Path("grpc.pem").read_bytes()


def echo(messages: Iterator[bytes], context: Any) -> Iterator[bytes]:
    context.set_trailing_metadata([("peer", context.peer())])
    for message in messages:
        if message == b"fail":
            context.abort(grpc.StatusCode.NOT_FOUND, "as asked")
        yield message


def serve(ip: str) -> None:
    methods = {"Echo": grpc.stream_stream_rpc_method_handler(echo)}
    handler = grpc.method_handlers_generic_handler("Test", methods)
    # The server keeps closing old connections, which clients must not notice.
    options = [("grpc.max_connection_age_ms", 300)]
    server = grpc.server(ThreadPoolExecutor(), [handler], options=options)
    pair = (Path("grpc.key").read_bytes(), CERTIFICATE)
    server.add_insecure_port(f"{ip}:5001")
    server.add_secure_port(f"{ip}:5002", grpc.ssl_server_credentials([pair]))
    server.start()
    threading.Event().wait()


def check(channel: Any) -> None:
    unary = channel.unary_unary("/Test/Echo")
    stream = channel.stream_stream("/Test/Echo")
    calls = [unary.with_call(b"x", timeout=10)[1] for _ in range(200)]
    peers = {dict(call.trailing_metadata())["peer"] for call in calls}
    assert len(peers) < 100, "connections are reused"
    assert unary.future(b"fail", timeout=10).code() == grpc.StatusCode.NOT_FOUND
    outgoing: queue.Queue[bytes] = queue.Queue()
    call = stream(iter(outgoing.get, b""), timeout=10)
    for message in (b"a", bytes(3_000_000), b"c"):
        outgoing.put(message)
        assert next(call) == message
    outgoing.put(b"fail")
    assert (call.code(), call.details()) == (grpc.StatusCode.NOT_FOUND, "as asked")
    outgoing.put(b"")


def call(node: str) -> None:
    plain = [("grpc.default_authority", "h2c.test")]
    check(grpc.insecure_channel(f"{node}:80", plain))
    named = [("grpc.ssl_target_name_override", "grpc.test")]
    trust = grpc.ssl_channel_credentials(CERTIFICATE)
    check(grpc.secure_channel(f"{node}:443", trust, named))


if __name__ == "__main__":
    {"serve": serve, "call": call}[sys.argv[1]](sys.argv[2])
