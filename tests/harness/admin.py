"""Calls a node's admin service as the operator does, for calls that no local command makes.

It speaks just enough HTTP/2 and protobuf for one small unary call.
"""

import socket
import ssl
import struct

from .certificates import PREFACE, SERVER_NAME

DATA, HEADERS = 0, 1
END_STREAM, END_HEADERS = 1, 4


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def message(*fields):
    """Encodes a message whose fields are numbered from 1. Each is an integer, text or a message."""
    encoded = b""
    for tag, value in enumerate(fields, 1):
        if isinstance(value, int):
            encoded += varint(tag << 3) + varint(value)
        elif value is not None:
            value = value.encode() if isinstance(value, str) else value
            encoded += varint(tag << 3 | 2) + varint(len(value)) + value
    return encoded


def frame(kind, flags, payload):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, 1) + payload


def call(rides, name, method, request):
    """Returns the encoded response of the node `name`, or None if the call has failed."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    context.load_cert_chain(rides.dir / "tls/operator.crt", rides.dir / "tls/operator.key")
    path = f"/ringkv.admin.v1.Admin/{method}"
    headers = {":method": "POST", ":scheme": "https", ":path": path, ":authority": SERVER_NAME, "content-type": "application/grpc"}
    block = b"".join(b"\0" + bytes([len(key)]) + key.encode() + bytes([len(value)]) + value.encode() for key, value in headers.items())
    host, port = rides.config(name)["listen"]["peer"].rsplit(":", 1)
    with context.wrap_socket(socket.create_connection((host, int(port)), 30), server_hostname=SERVER_NAME) as stream:
        body = struct.pack(">BI", 0, len(request)) + request
        stream.sendall(PREFACE + frame(HEADERS, END_HEADERS, block) + frame(DATA, END_STREAM, body))
        reader = stream.makefile("rb")
        while len(head := reader.read(9)) == 9:
            payload = reader.read(int.from_bytes(head[:3], "big"))
            if head[3] == DATA:
                return payload[5:]
            if head[3] == HEADERS and head[4] & END_STREAM:
                break
    return None
