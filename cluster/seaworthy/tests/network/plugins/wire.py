"""gRPC and protobuf for the plug-ins of the tests. Messages are dictionaries by field number, as the specifications give them."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(message):
    """Encodes numbers, strings, messages, and lists of them."""
    encoded = b""
    for field, values in message.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                encoded += varint(field << 3) + varint(value)
            else:
                body = value.encode() if isinstance(value, str) else encode(value)
                encoded += varint(field << 3 | 2) + varint(len(body)) + body
    return encoded


def entries(pairs):
    """Returns a map as a list of entry messages."""
    return [{1: key, 2: value} for key, value in pairs.items()]


class Message:
    """A decoded message. Absent fields read as empty."""

    def __init__(self, data):
        self.fields: dict[int, list[Any]] = {}
        self.data = data
        while self.data:
            key, value = self.take_number(), self.take_number()
            if key & 7 == 2:
                value, self.data = self.data[:value], self.data[value:]
            self.fields.setdefault(key >> 3, []).append(value)

    def take_number(self):
        first, self.data = self.data[0], self.data[1:]
        return first if first < 128 else first & 127 | self.take_number() << 7

    def number(self, field):
        return self.fields.get(field, [0])[-1]

    def texts(self, field):
        return [value.decode() for value in self.fields.get(field, [])]

    def text(self, field):
        return "".join(self.texts(field))

    def message(self, field):
        return Message(b"".join(self.fields.get(field, [])))

    def pairs(self, field):
        return {entry.text(1): entry.text(2) for entry in map(Message, self.fields.get(field, []))}


def serve(socket, service, functions, streams=()):
    """Serves each function as the method of the same name. Returns the server, which runs while it is referenced."""
    handlers = {it.__name__: grpc.unary_unary_rpc_method_handler(it, Message, encode) for it in functions}
    handlers |= {it.__name__: grpc.unary_stream_rpc_method_handler(it, Message, encode) for it in streams}
    server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler(service, handlers)])
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    return server
