"""A name server at the address in its argument. A name such as `10-0-0-1.test` has the address that it spells."""

import socket
import struct
import sys

HEADER_BYTES = 12
TYPE_A = 1
AUTHORITATIVE_ANSWER, NO_SUCH_NAME = 0x8580, 3


def respond(query: bytes) -> bytes:
    name_end = query.index(b"\0", HEADER_BYTES) + 1
    question = query[HEADER_BYTES : name_end + 4]
    flags, answer = AUTHORITATIVE_ANSWER, b""
    try:
        address = socket.inet_pton(socket.AF_INET, question[1 : 1 + question[0]].decode().replace("-", "."))
        if struct.unpack_from(">H", query, name_end)[0] == TYPE_A:
            answer = struct.pack(">HHHIH4s", 0xC000 | HEADER_BYTES, TYPE_A, 1, 0, len(address), address)
    except OSError:
        flags |= NO_SUCH_NAME
    return query[:2] + struct.pack(">HHHHH", flags, 1, bool(answer), 0, 0) + question + answer


with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
    server.bind((sys.argv[1], 53))
    while True:
        request, client = server.recvfrom(512)
        server.sendto(respond(request), client)
