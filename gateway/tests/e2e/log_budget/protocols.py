"""Encodes and decodes the log requests of Loki and OTLP."""

import contextlib
import struct
from collections.abc import Iterator
from http.client import HTTPConnection

from cramjam import snappy

from e2e.harness import wire

PATHS = {"loki": "/loki/api/v1/push", "otlp": "/v1/logs"}

# The Unix time and the text of a line.
Line = tuple[float, str]


def encode_request(protocol: str, service: str, lines: list[Line]) -> bytes:
    if protocol == "loki":
        entries = (wire.field(1, encode_timestamp(moment)) + wire.field(2, text.encode()) for moment, text in lines)
        stream = wire.field(1, f'{{app="{service}"}}'.encode()) + b"".join(wire.field(2, entry) for entry in entries)
        return encode_snappy(wire.field(1, stream))
    resource = wire.field(1, wire.field(1, b"service.name") + wire.field(2, wire.field(1, service.encode())))
    records = (
        b"\x09" + struct.pack("<Q", int(moment * 1e9)) + wire.field(5, wire.field(1, text.encode())) for moment, text in lines
    )
    return wire.field(1, wire.field(1, resource) + wire.field(2, b"".join(wire.field(2, record) for record in records)))


def encode_timestamp(moment: float) -> bytes:
    return b"\x08" + wire.varint(int(moment)) + b"\x10" + wire.varint(int(moment % 1 * 1e9))


def encode_snappy(plain: bytes) -> bytes:
    """A block that consists of one literal."""
    return wire.varint(len(plain)) + b"\xfc" + struct.pack("<I", len(plain) - 1) + plain


def find_fields(message: bytes, *path: int) -> Iterator[bytes]:
    """The length-delimited fields at a path of field numbers."""
    position = 0
    while position < len(message):
        key, position = wire.read_varint(message, position)
        if key & 7 in (1, 5):
            position += 8 if key & 7 == 1 else 4
            continue
        length, position = wire.read_varint(message, position)
        if key & 7 == 2:
            if key >> 3 == path[0]:
                content = message[position : position + length]
                yield from find_fields(content, *path[1:]) if path[1:] else [content]
            position += length


def decode_lines(path: str, body: bytes) -> list[str]:
    """The lines of a Loki request, or of an uncompressed OTLP request."""
    is_loki = path.endswith(PATHS["loki"])
    lines = find_fields(bytes(snappy.decompress_raw(body)), 1, 2, 2) if is_loki else find_fields(body, 1, 2, 2, 5, 1)
    return [line.decode() for line in lines]


def post(port: int, path: str, body: bytes, headers: dict[str, str]) -> int:
    """The harness's client takes three times the CPU, with which a flood saturates the process and stalls its backend."""
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("POST", path, body, {"Content-Type": "application/x-protobuf", **headers})
        return connection.getresponse().status
