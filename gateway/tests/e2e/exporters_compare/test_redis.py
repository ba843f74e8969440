"""The `redis` exporter matches redis_exporter on the same Redis server, and on its replica."""

import socket
import time

from e2e.exporters_compare.exporters import (
    start_builtin,
    start_upstream,
    upstream_suite,
    wait_until_same,
)
from e2e.harness import Tool, free_ports, wait_until

UPSTREAM = Tool.go("go/redis_exporter", "github.com/oliver006/redis_exporter@v1.99.0")
pytestmark = upstream_suite(UPSTREAM, "redis-server")

KEYS = ["db0=key*", "db3=other_*"]
ARGUMENTS = {
    "check_keys": KEYS,
    "count_keys": KEYS,
    "check_streams": ["db0=stream"],
    "check_key_groups": ["^(.*)_[^_]+$"],
    "export_client_list": True,
    "export_client_port": True,
    "ping_on_connect": True,
    "incl_system_metrics": True,
}
FLAGS = (
    *(f"--{name.replace('_', '-')}={','.join(value)}" for name, value in ARGUMENTS.items() if value is not True),
    "--export-client-list",
    "--export-client-port",
    "--ping-on-connect",
    "--include-system-metrics",
    # Alloy's default differs from the exporter's.
    "--include-metrics-for-empty-databases=false",
)

SETUP = """
SET key_number 12.5
SET key_text hello
SET key_long {long}
RPUSH key_list a b c
SADD key_set a b
ZADD key_sorted 1 a
HSET key_hash a 1 b 2
PFADD key_log a b c d
SET expiring x EX 1000
XADD stream * a 1
XADD stream * a 2
XGROUP CREATE stream readers 0
XREADGROUP GROUP readers me COUNT 1 STREAMS stream >
CONFIG SET latency-monitor-threshold 1
DEBUG SLEEP 0.02
CONFIG GET maxmemory
NONSENSE
SELECT 3
SET other_a 1
"""

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|redis_exporter_build_info",
    # The exporters' self-metrics.
    r"value of redis_(exporter_|last_key_groups_scrape)",
    # Each exporter sees the other's connections, and upstream opens one per scrape.
    r"redis_connected_client_|value of redis_(connected_clients|mem|allocator)",
    # Backends reject label values longer than 2048 bytes.
    r"missing: redis_key_value_as_string\{'db': 'db0', 'key': 'key_long'",
    # The latencies of the exporters' own commands.
    r"redis_commands_latencies_usec_bucket|value of redis_latency_percentiles",
)


def execute(port, commands):
    """Sends one command per line and returns the responses."""
    responses = b""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        for line in commands.strip().splitlines():
            connection.sendall(f"{line}\r\n".encode())
            responses += connection.recv(1 << 16)
    return responses.decode()


def test_redis_matches_upstream(testbed):
    primary, replica = free_ports(2)
    server = ("redis-server", "--bind", "127.0.0.1", "--save", "", "--enable-debug-command", "yes", "--port")
    testbed.process(*server, primary, ready=lambda: "PONG" in execute(primary, "PING"))
    testbed.process(*server, replica, "--replicaof", f"127.0.0.1 {primary}", ready=replica)
    execute(primary, SETUP.format(long="x" * 3000))
    wait_until(lambda: "connected" in execute(replica, "ROLE"), "the replica is connected")
    time.sleep(2)
    for port in (primary, replica):
        address = f"redis://127.0.0.1:{port}"
        ours = start_builtin(testbed, "redis", {"redis_addr": address, **ARGUMENTS})
        # The replica's lag alternates between 0 and 1 within a second.
        wait_until_same(ours, start_upstream(testbed, UPSTREAM.path, f"--redis.addr={address}", *FLAGS), KNOWN)
