"""The clients that the machines' system lacks."""

import socket
import sys


def send(host: str, port: str, request: str) -> str:
    """Returns the beginning of the answer. Both are in hexadecimal digits."""
    with socket.create_connection((host, int(port)), timeout=60) as connection:
        connection.sendall(bytes.fromhex(request))
        try:
            return connection.makefile("rb").read(48).hex()
        except ConnectionResetError:
            return ""


def iscsi(host: str, port: str) -> str:
    """Returns the status of a login for discovery, without CHAP (RFC 7143, 11.12 and 11.13)."""
    keys = b"InitiatorName=iqn.2026-01.org.example:user\0SessionType=Discovery\0AuthMethod=None\0"
    header = b"\x43\x83\0\0" + len(keys).to_bytes(4, "big") + b"\x80"
    return send(host, port, (header.ljust(48, b"\0") + keys + bytes(-len(keys) % 4)).hex())[72:76]


print(globals()[sys.argv[1]](*sys.argv[2:]))
