"""Compares redis_exporter with Corten on the same Redis server.

Usage: PYTHONPATH=gateway/tests/e2e redis.py CORTEN EXPORTER [SERVER]

The arguments are the paths of corten, redis_exporter and redis-server. The script starts a server and a replica.
Exits with 0 if all differences are known.
"""

import socket
import sys
import tempfile
import time
from contextlib import ExitStack

from expositions import Exposition, free_port, tell
from program import compare, corten, original, started

KEYS = ["db0=key*", "db3=other_*"]
STREAMS = ["db0=stream"]
GROUPS = "^(.*)_[^_]+$"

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

# Known differences and their reasons.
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


def ask(port: int, commands: str) -> str:
    """Sends one command per line and returns the responses."""
    answers = b""
    with socket.create_connection(("127.0.0.1", port)) as server:
        for line in commands.strip().splitlines():
            server.sendall(f"{line}\r\n".encode())
            answers += server.recv(1 << 16)
    return answers.decode()


def wait_for(port: int, answer: str, command: str = "PING") -> None:
    """Waits until a command returns `answer`."""
    while True:
        try:
            if answer in ask(port, command):
                return
        except OSError:
            pass
        time.sleep(0.05)


def main(program: str, exporter: str, server: str = "redis-server") -> int:
    """Runs the comparison and prints the differences."""
    master, replica = free_port(), free_port()
    found, shown = [], Exposition()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        options = ("--bind", "127.0.0.1", "--dir", folder, "--save", "", "--enable-debug-command", "yes")
        for port, more in ((master, ()), (replica, ("--replicaof", f"127.0.0.1 {master}"))):
            stack.enter_context(started(server, "--port", str(port), *options, *more))
            wait_for(port, "PONG")
        ask(master, SETUP.format(long="x" * 3000))
        wait_for(replica, "connected", "ROLE")
        time.sleep(2)
        for port in (master, replica):
            address = f"redis://127.0.0.1:{port}"
            arguments = {
                "redis_addr": address,
                "check_keys": KEYS,
                "count_keys": KEYS,
                "check_streams": STREAMS,
                "check_key_groups": [GROUPS],
            }
            shows = dict.fromkeys(("export_client_list", "export_client_port", "ping_on_connect", "incl_system_metrics"), True)
            ours = stack.enter_context(corten(program, "redis", {**arguments, **shows}))
            flags = [f"--check-keys={','.join(KEYS)}", f"--count-keys={','.join(KEYS)}", f"--check-streams={','.join(STREAMS)}"]
            flags += [f"--check-key-groups={GROUPS}", "--export-client-list", "--export-client-port", f"--redis.addr={address}"]
            # Use Alloy's defaults where they differ from the exporter's.
            flags += ["--include-metrics-for-empty-databases=false", "--ping-on-connect", "--include-system-metrics"]
            theirs = stack.enter_context(original(exporter, *flags))
            differs, there = compare(ours, theirs)
            found += differs
            shown.values |= {(f"{port} {name}", labels): value for (name, labels), value in there.values.items()}
    return tell(found, KNOWN, shown)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
