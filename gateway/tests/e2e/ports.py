"""Allocates ports for servers that start later, or restart."""

import contextlib
import random
import socket

# Below the ephemeral range, from which the kernel could assign the same port to another socket meanwhile.
CANDIDATES = iter(random.SystemRandom().sample(range(20000, 32000), 12000))


def free_ports(count: int) -> list[int]:
    """Returns unused ports that no earlier call has returned."""
    ports: list[int] = []
    while len(ports) < count:
        port = next(CANDIDATES)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            ports.append(port)
    return ports
