"""A name server outside the cluster. It listens on the given address and serves A records for example.org."""

import socket
import sys

server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 53))
address = socket.inet_aton(sys.argv[1])
while True:
    query, client = server.recvfrom(512)
    end = query.index(0, 12) + 5
    question, kind = query[12:end], query[end - 4 : end - 2]
    known = b"\x07example\x03org\x00" in question.lower()
    answers = known and kind == b"\x00\x01"
    # Flags: a response of a recursive server, with the code 3 for names that do not exist.
    flags = b"\x81\x80" if known else b"\x81\x83"
    counts = b"\x00\x01\x00\x01\x00\x00\x00\x00" if answers else b"\x00\x01\x00\x00\x00\x00\x00\x00"
    # A pointer to the question's name, type A, class IN, a TTL of one minute, four bytes.
    record = b"\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x3c\x00\x04" + address if answers else b""
    server.sendto(query[:2] + flags + counts + question + record, client)
