"""The `memcached` exporter matches memcached_exporter on the same server."""

import socket
import time

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Tool, free_port

MODULE = "github.com/prometheus/memcached_exporter@v0.18.0"
UPSTREAM = Tool.go("go/memcached_exporter", MODULE, "./cmd/memcached_exporter")
pytestmark = upstream_suite(UPSTREAM, "memcached")

COMMANDS = (
    b"set a 0 0 1\r\n1\r\nset b 0 0 1000\r\n" + b"x" * 1000 + b"\r\nget a\r\nget missing\r\nincr a 1\r\ndecr a 1\r\n"
    b"delete b\r\ntouch a 100\r\ncas a 0 0 1 99999\r\n1\r\nset c 0 0 1\r\n1\r\n"
)

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|memcached_exporter_build_info",
    # The exporters' own traffic and connections.
    r"value of memcached_(read_bytes|written_bytes|connections|current_connections|process)",
)


def test_memcached_matches_upstream(testbed):
    port = free_port()
    testbed.process("memcached", "-l", "127.0.0.1", "-p", port, "-u", "nobody", ready=port)
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(COMMANDS)
        time.sleep(0.5)
    ours = start_builtin(testbed, "memcached", {"address": f"127.0.0.1:{port}"})
    assert_same(ours, start_upstream(testbed, UPSTREAM.path, f"--memcached.address=127.0.0.1:{port}"), KNOWN)
