"""OTLP clients that are cheap enough to run by the thousand."""

import asyncio
import collections
import os
import ssl
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass

from e2e.harness.wire import field

CLIENTS = 2000
MARKER = b"request-0000000"
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_BYTES = 16 << 10


def attribute(number: int, key: bytes, value: bytes) -> bytes:
    return field(number, field(1, key) + field(2, field(1, value)))


def encode_spans(names: Iterable[bytes], attributes: int = 0) -> bytes:
    """A request whose first span has the attribute MARKER."""
    common = struct.pack("<BQBQ", 57, 10**18, 65, 10**18 + 1000) + field(1, os.urandom(16)) + field(2, os.urandom(8))
    common += b"".join(attribute(9, b"request.detail%d" % n, b"the value of detail %d" % n) for n in range(attributes))
    spans = [common + field(5, name) for name in names]
    spans[0] += attribute(9, b"id", MARKER)
    return field(1, field(1, attribute(1, b"service.name", b"shop")) + field(2, b"".join(field(2, span) for span in spans)))


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def encode_http(body: bytes) -> bytes:
    return b"POST /v1/traces HTTP/1.1\r\nHost: corten\r\nContent-Type: application/x-protobuf\r\nContent-Length: %d\r\n\r\n" % len(body) + body


def encode_grpc(body: bytes) -> bytes:
    path = b"/opentelemetry.proto.collector.trace.v1.TraceService/Export"
    headers = {b":method": b"POST", b":scheme": b"http", b":authority": b"corten", b":path": path, b"content-type": b"application/grpc", b"te": b"trailers"}
    block = b"".join(bytes([0, len(name)]) + name + bytes([len(value)]) + value for name, value in headers.items())
    message = struct.pack(">BI", 0, len(body)) + body
    data = b"".join(frame(DATA, 0, 1, message[at : at + FRAME_BYTES]) for at in range(0, len(message), FRAME_BYTES))
    return frame(SETTINGS, ACK, 0) + frame(HEADERS, END_HEADERS, 1, block) + data + frame(DATA, END_STREAM, 1)


async def export_http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, request: list[bytes]) -> str:
    writer.writelines(request)
    head = await reader.readuntil(b"\r\n\r\n")
    if b"connection: close" in head:
        writer.transport.abort()
    return {b"200": "accepted", b"429": "refused", b"503": "refused"}.get(head[9:12], head[:12].decode())


async def export_grpc(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, request: list[bytes]) -> str:
    """Sends after the server's only window update, which exceeds the body. Only a successful call has a response message."""
    writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
    is_leaving = False
    while True:
        head = await reader.readexactly(9)
        await reader.readexactly(int.from_bytes(head[:3], "big"))
        kind, flags = head[3:5]
        is_leaving |= kind == PING
        if kind == WINDOW_UPDATE:
            writer.writelines(request)
        elif kind in (DATA, RESET) or (kind == HEADERS and flags & END_STREAM):
            if is_leaving:
                writer.transport.abort()
            return {DATA: "accepted", HEADERS: "refused", RESET: "reset"}[kind]


@dataclass
class Burst:
    port: int
    is_grpc: bool
    ca_file: str | None

    def run(self) -> tuple[collections.Counter[str], set[bytes]]:
        """Returns the outcomes, and the markers of the acknowledged requests."""
        acknowledged: set[bytes] = set()
        return asyncio.run(self.send(acknowledged)), acknowledged

    async def send(self, acknowledged: set[bytes]) -> collections.Counter[str]:
        """Connects all clients, then sends 512 spans from each at once. Returns the outcomes."""
        encode, exchange = (encode_grpc, export_grpc) if self.is_grpc else (encode_http, export_http)
        head, tail = encode(encode_spans([b"checkout"] * 512, attributes=8)).split(MARKER)

        tls = self.ca_file and ssl.create_default_context(cafile=self.ca_file)
        if tls:
            tls.set_alpn_protocols(["h2" if self.is_grpc else "http/1.1"])

        connections: dict[int, tuple[asyncio.StreamReader, asyncio.StreamWriter]] = {}
        connected_at: dict[int, float] = {}
        handshakes = asyncio.Semaphore(100)

        async def connect(number: int) -> None:
            async with handshakes:
                connected_at[number] = time.monotonic()
                connections[number] = await asyncio.open_connection("127.0.0.1", self.port, ssl=tls, server_hostname=tls and "localhost")

        async def export(number: int) -> str:
            marker = b"request-1%06d" % number
            try:
                # On a busy host, the first connections approach the server's timeout for silent clients.
                if number in connections and time.monotonic() - connected_at[number] > 5:
                    connections.pop(number)[1].transport.abort()
                if number not in connections:
                    await connect(number)
                reader, writer = connections[number]
                outcome = await asyncio.wait_for(exchange(reader, writer, [head, marker, tail]), 120)
            except (OSError, EOFError) as error:
                return type(error).__name__
            if outcome == "accepted":
                acknowledged.add(marker)
            return outcome

        try:
            # All TLS handshakes can take longer than the server waits for a first request.
            if not tls:
                await asyncio.gather(*map(connect, range(CLIENTS)))
            return collections.Counter(await asyncio.gather(*map(export, range(CLIENTS))))
        finally:
            for _, writer in connections.values():
                writer.transport.abort()
