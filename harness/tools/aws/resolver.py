"""A DNS server that knows only the mock's name, for emulated machines."""

import socket
import struct
import threading

from mock_aws import ADDRESS, HOST

NAME = b"".join(bytes([len(label)]) + label.encode() for label in HOST.split(".")) + b"\0"
HEADER_BYTES, TYPE_A = 12, b"\0\1"
# The flags of a response from a recursive server, and the code for an unknown name (RFC 1035, section 4.1.1).
RESPONSE, NO_SUCH_NAME = 0x8180, 3


class Resolver:
    def __init__(self) -> None:
        # The addresses of the clients that have resolved the name.
        self.clients: set[str] = set()
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((ADDRESS, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(512)
            end = query.index(b"\0", HEADER_BYTES) + 1
            is_known, record = query[HEADER_BYTES:end].lower() == NAME, b""
            if is_known and query[end : end + 2] == TYPE_A:
                record = NAME + TYPE_A + struct.pack("!HIH", 1, 60, 4) + socket.inet_aton(ADDRESS)
                self.clients.add(client[0])
            header = struct.pack("!5H", RESPONSE | (0 if is_known else NO_SUCH_NAME), 1, bool(record), 0, 0)
            self.socket.sendto(query[:2] + header + query[HEADER_BYTES : end + 4] + record, client)
