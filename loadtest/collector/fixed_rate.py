"""Offers a fixed rate of OTLP requests from independent senders, each with one request in flight at most.

One thread writes prepared bytes to plain sockets. At 1,000 requests a second, http.client and grpcio would use a third to
two thirds of a core, and compete with the measured process.
"""

import gzip
import heapq
import select
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import cycle
from random import Random

from clients import TIMEOUT_SECONDS, format_grpc_path
from workloads import SENDERS, Workload

# The interval between two requests of a sender varies by this fraction, so that senders do not keep their order.
JITTER = 0.2
# A run fails if it sends less than this fraction of its requests.
SENT_SHARE_MIN = 0.99

# The frame types and flags of HTTP/2 (RFC 9113).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_HEADER = struct.Struct(">xHBBI")
# The first index of HPACK's dynamic table (RFC 7541).
DYNAMIC_INDEX = 62


class HttpSender:
    def __init__(self, connection: socket.socket, workload: Workload, bodies: list[bytes]) -> None:
        self.connection = connection
        self.received = b""
        head = f"POST /v1/{workload.signal} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-protobuf\r\nContent-Encoding: gzip\r\n"
        self.requests = cycle([f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body for body in bodies])

    def send_request(self) -> None:
        self.connection.sendall(next(self.requests))

    def parse_response(self, chunk: bytes) -> bool:
        """Returns whether the chunk completes the response."""
        self.received += chunk
        head, separator, body = self.received.lower().partition(b"\r\n\r\n")
        if not separator:
            return False
        if not head.startswith(b"http/1.1 200"):
            raise RuntimeError(f"a request was refused: {self.received!r}")
        if len(body) < int(head.split(b"content-length:")[1].split()[0]):
            return False
        self.received = b""
        return True


def encode_frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return FRAME_HEADER.pack(len(payload), kind, flags, stream) + payload


class GrpcSender:
    """Ignores the server's flow control, whose windows are much larger than one request."""

    def __init__(self, connection: socket.socket, workload: Workload, bodies: list[bytes]) -> None:
        self.connection = connection
        self.received = b""
        self.stream = -1
        self.has_message = False
        self.messages = cycle([struct.pack(">?I", True, len(message)) + message for message in map(gzip.compress, bodies)])

        headers = {":method": "POST", ":scheme": "http", ":path": format_grpc_path(workload), ":authority": "localhost"}
        headers |= {"content-type": "application/grpc", "te": "trailers", "grpc-encoding": "gzip", "grpc-timeout": f"{TIMEOUT_SECONDS}S"}
        # As in an SDK, the first request adds the headers to the dynamic table, and later requests refer to them.
        self.literal_headers = "".join(f"\x40{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items()).encode()
        self.indexed_headers = bytes(0x80 | DYNAMIC_INDEX + index for index in reversed(range(len(headers))))
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + encode_frame(SETTINGS, 0, 0) + encode_frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)))

    def send_request(self) -> None:
        self.stream += 2
        self.has_message = False
        headers = encode_frame(HEADERS, END_HEADERS, self.stream, self.literal_headers if self.stream == 1 else self.indexed_headers)
        self.connection.sendall(headers + encode_frame(DATA, END_STREAM, self.stream, next(self.messages)))

    def parse_response(self, chunk: bytes) -> bool:
        """Returns whether the chunk completes the response."""
        self.received += chunk
        is_complete = False
        while len(self.received) >= FRAME_HEADER.size:
            length, kind, flags, stream = FRAME_HEADER.unpack_from(self.received)
            end = FRAME_HEADER.size + length
            if len(self.received) < end:
                break
            payload, self.received = self.received[FRAME_HEADER.size : end], self.received[end:]

            if kind in (SETTINGS, PING) and not flags & ACK:
                self.connection.sendall(encode_frame(kind, ACK, 0, payload if kind == PING else b""))
            self.has_message |= kind == DATA
            is_complete |= kind == HEADERS and bool(flags & END_STREAM)
            # An error response has no message, so the status needs no HPACK decoder.
            if kind == GOAWAY or (stream == self.stream and not self.has_message and (is_complete or kind == RST_STREAM)):
                raise RuntimeError(f"a request was refused with an HTTP/2 frame of type {kind}: {payload!r}")
        return is_complete


def receive_response(sender: HttpSender | GrpcSender) -> bool:
    if not (chunk := sender.connection.recv(4096)):
        raise RuntimeError("the receiver closed a connection")
    return sender.parse_response(chunk)


def plan_requests(sender: int, interval: float, seconds: float) -> Iterator[float]:
    """Yields the times of one sender's requests, relative to the start of the run."""
    random = Random(f"sender {sender}")
    offset = random.uniform(0, interval)
    while offset < seconds:
        yield offset
        offset += interval * random.uniform(1 - JITTER, 1 + JITTER)


def follow_plans(senders: list[HttpSender | GrpcSender], plans: list[list[float]], seconds: float) -> list[float]:
    """Returns the response times. Each starts when its request is due, so it includes any wait for the previous response."""
    remaining = [iter(plan) for plan in plans]
    due = sorted((next(remaining[index]), index) for index, plan in enumerate(plans) if plan)
    in_flight: dict[socket.socket, tuple[float, int]] = {}
    response_seconds = []
    start = time.monotonic()
    while due or in_flight:
        elapsed = time.monotonic() - start
        if elapsed > seconds:
            due.clear()
        if elapsed > seconds + TIMEOUT_SECONDS:
            raise RuntimeError(f"{len(in_flight)} requests had no response within {TIMEOUT_SECONDS} s")
        while due and due[0][0] <= elapsed:
            offset, index = heapq.heappop(due)
            senders[index].send_request()
            in_flight[senders[index].connection] = offset, index

        # Unlike epoll, select has a timeout that is finer than a millisecond.
        timeout = max(0, start + due[0][0] - time.monotonic()) if due else 0.1
        for connection in select.select(list(in_flight), [], [], timeout)[0]:
            offset, index = in_flight[connection]
            if receive_response(senders[index]):
                response_seconds.append(time.monotonic() - start - offset)
                del in_flight[connection]
                if (following := next(remaining[index], None)) is not None:
                    heapq.heappush(due, (following, index))
    return response_seconds


def offer_rate(workload: Workload, port: int, bodies: list[bytes], rate: int, seconds: float) -> tuple[int, list[float]]:
    """Sends `rate` requests a second, and returns the number of requests and the response times in seconds."""
    plans = [list(plan_requests(sender, SENDERS / rate, seconds)) for sender in range(SENDERS)]
    with ExitStack() as stack:
        senders: list[HttpSender | GrpcSender] = []
        for index in range(SENDERS):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            senders.append((GrpcSender if workload.source == "sdk" else HttpSender)(connection, workload, bodies[index::SENDERS]))
            # The first request includes the handshake. Timing it would decide the 99th percentile.
            senders[index].send_request()
            while not receive_response(senders[index]):
                pass
        response_seconds = follow_plans(senders, plans, seconds)

    if len(response_seconds) < SENT_SHARE_MIN * sum(map(len, plans)):
        raise RuntimeError(f"only {len(response_seconds) / seconds:.0f} of {rate} requests a second were sent; use an idle host, or lower --rate")
    return SENDERS + len(response_seconds), response_seconds
