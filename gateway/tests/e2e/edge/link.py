"""A network link with a rate, latency and packet loss. It uses a TUN device, because many kernels lack netem.

Packets to REMOTE return with their addresses swapped, so they reach a local server through real TCP.
"""

import fcntl
import multiprocessing
import os
import random
import select
import struct
import subprocess
import time
from collections import deque

REMOTE = "192.0.2.2"
PORT = 14317
# The gateway's ports for OTLP, Loki and remote write.
PORTS = (PORT, 13100, 19090)
TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
# The bottleneck drops packets that would queue for longer than this many seconds.
QUEUE_SECONDS = 0.5


class ShapedLink:
    """Limits the rate towards PORTS. Latency and loss apply in both directions."""

    def __init__(self, kbits: int, round_trip: float, loss: float, seed: int) -> None:
        self.rate, self.delay, self.loss = kbits * 125, round_trip / 2, loss
        self.random = random.Random(seed)
        processes = multiprocessing.get_context("fork")
        # Bytes towards PORTS without TCP retransmissions: whole IP packets, and their payload.
        self.packet_bytes = processes.RawValue("q")
        self.payload_bytes = processes.RawValue("q")
        self.drops_responses = processes.RawValue("b")
        self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN_NO_PI))
        for command in ("address add 192.0.2.1/24 dev wan", "link set wan txqueuelen 10000 up"):
            subprocess.run(["ip", *command.split()], check=True)
        self.process = processes.Process(target=self.forward, daemon=True)
        self.process.start()

    def close(self) -> None:
        self.process.kill()
        self.process.join()
        os.close(self.device)

    def count(self, packet: bytes, ends: dict[int, int]) -> None:
        port, sequence = struct.unpack_from("!H2xI", packet, 20)
        payload = len(packet) - 20 - (packet[32] >> 4) * 4
        if payload and (sequence - ends.get(port, sequence)) % 2**32 < 2**31:
            ends[port] = sequence + payload
            self.packet_bytes.value += len(packet)
            self.payload_bytes.value += payload

    def forward(self) -> None:
        up: deque[tuple[float, bytes]] = deque()
        down: deque[tuple[float, bytes]] = deque()
        ends: dict[int, int] = {}
        busy_until, chance = 0.0, self.random.random
        while True:
            now = time.monotonic()
            for queue in (up, down):
                while queue and queue[0][0] <= now:
                    packet = queue.popleft()[1]
                    # Swapping the addresses changes no checksum.
                    os.write(self.device, packet[:12] + packet[16:20] + packet[12:16] + packet[20:])
            try:
                packet = os.read(self.device, 2048)
            except BlockingIOError:
                if up or down:
                    time.sleep(0.001)
                else:
                    select.select([self.device], [], [])
                continue
            if packet[0] != 0x45 or packet[9] != 6:
                continue
            if int.from_bytes(packet[22:24], "big") in PORTS:
                self.count(packet, ends)
                if busy_until - now < QUEUE_SECONDS:
                    busy_until = max(busy_until, now) + len(packet) / self.rate
                    if chance() >= self.loss:
                        up.append((busy_until + self.delay, packet))
            elif chance() >= self.loss and not self.drops_responses.value:
                down.append((now + self.delay, packet))
