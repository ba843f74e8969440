"""Allocates ports for servers that start later, or restart."""

import contextlib
import fcntl
import os
import random
import socket
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

# Below the ephemeral range, from which the kernel could assign the same port to another socket meanwhile.
PORTS = range(20000, 32000)
# The blocks and their lock files are those of loadtest/src/ports.rs, so that any suites can run in parallel.
FIRST_BLOCK_START, BLOCK_SIZE = 15000, 100


def reserve_ports() -> Iterator[int]:
    """Yields the ports of blocks that stay locked until this process exits."""
    starts = PORTS[::BLOCK_SIZE]
    for start in random.SystemRandom().sample(starts, len(starts)):
        path = Path(tempfile.gettempdir(), f"corten-ports-{(start - FIRST_BLOCK_START) // BLOCK_SIZE}")
        try:
            # In a sticky directory, O_CREAT can fail for another user's file.
            descriptor = os.open(path, os.O_RDONLY if path.exists() else os.O_CREAT, 0o644)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError):
            continue
        yield from range(start, start + BLOCK_SIZE)
    raise SystemExit(f"no port from {PORTS[0]} to {PORTS[-1]} is left; run fewer suites in parallel")


CANDIDATES = reserve_ports()
CANDIDATES_LOCK = threading.Lock()


def free_ports(count: int) -> list[int]:
    """Returns unused ports that no earlier call has returned."""
    ports: list[int] = []
    while len(ports) < count:
        with CANDIDATES_LOCK:
            port = next(CANDIDATES)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            ports.append(port)
    return ports


def free_port() -> int:
    return free_ports(1)[0]
