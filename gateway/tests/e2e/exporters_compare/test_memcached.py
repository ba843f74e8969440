"""Compares memcached_exporter with Corten on the same memcached server.

Usage: PYTHONPATH=gateway/tests/e2e memcached.py CORTEN EXPORTER [SERVER]

The arguments are the paths of corten, memcached_exporter and memcached, which this script starts. Exits with 0 if
all differences are known.
"""

import os
import socket
import sys
import time
from contextlib import ExitStack

from expositions import free_port, tell
from program import compare, corten, original, started

COMMANDS = (
    b"set a 0 0 1\r\n1\r\nset b 0 0 1000\r\n" + b"x" * 1000 + b"\r\nget a\r\nget missing\r\nincr a 1\r\ndecr a 1\r\n"
    b"delete b\r\ntouch a 100\r\ncas a 0 0 1 99999\r\n1\r\nset c 0 0 1\r\n1\r\n"
)

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|memcached_exporter_build_info",
    # The exporters' own traffic and connections.
    r"value of memcached_(read_bytes|written_bytes|connections|current_connections|process)",
)


def fill(port: int) -> None:
    """Waits for the server and stores test data."""
    while True:
        try:
            with socket.create_connection(("127.0.0.1", port)) as server:
                server.sendall(COMMANDS)
                time.sleep(0.5)
                return
        except OSError:
            time.sleep(0.05)


def main(program: str, exporter: str, server: str = "memcached") -> int:
    """Runs the comparison and prints the differences."""
    port = free_port()
    address = f"127.0.0.1:{port}"
    user = ("-u", "nobody") if os.getuid() == 0 else ()
    with ExitStack() as stack:
        stack.enter_context(started(server, "-l", "127.0.0.1", "-p", str(port), *user))
        fill(port)
        ours = stack.enter_context(corten(program, "memcached", {"address": address}))
        theirs = stack.enter_context(original(exporter, f"--memcached.address={address}"))
        found, there = compare(ours, theirs)
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
