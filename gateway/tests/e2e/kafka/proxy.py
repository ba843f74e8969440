"""A proxy in front of a broker that adds latency and can hold requests."""

import contextlib
import socket
import socketserver
import threading
import time
from collections.abc import Iterator

FETCH, LIST_OFFSETS = 1, 2  # API keys
LATENCY = 0.05  # seconds per request


class BrokerProxy(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128
    broker_port: int

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.holds: dict[tuple[int, bytes], tuple[threading.Event, threading.Event]] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @contextlib.contextmanager
    def hold(self, api_key: int, client_id: str) -> Iterator[threading.Event]:
        """Holds a client's requests of one type. The event is set when the first one arrives."""
        arrived, released = self.holds[api_key, client_id.encode()] = threading.Event(), threading.Event()
        try:
            yield arrived
        finally:
            released.set()


class ProxyHandler(socketserver.StreamRequestHandler):
    server: BrokerProxy

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker:
            threading.Thread(target=self.forward_responses, args=(broker,), daemon=True).start()
            while size := self.rfile.read(4):
                frame = self.rfile.read(int.from_bytes(size, "big"))
                client_id = frame[10 : 10 + int.from_bytes(frame[8:10], "big")]
                if hold := self.server.holds.get((int.from_bytes(frame[:2], "big"), client_id)):
                    arrived, released = hold
                    arrived.set()
                    released.wait()
                time.sleep(LATENCY)
                broker.sendall(size + frame)
            broker.shutdown(socket.SHUT_RDWR)

    def forward_responses(self, broker: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := broker.recv(65536):
                self.connection.sendall(data)
            self.connection.shutdown(socket.SHUT_RDWR)
