"""The `statsd` exporter and statsd_exporter expose the same metrics for the same lines and mappings."""

import random
import socket
import time

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Tool, free_ports

UPSTREAM = Tool.go("go/statsd_exporter", "github.com/prometheus/statsd_exporter@v0.28.0")
pytestmark = upstream_suite(UPSTREAM)

MAPPINGS = """
defaults:
  observer_type: summary
mappings:
- match: "test.dispatcher.*.*.*"
  name: "dispatcher_events_total"
  labels:
    processor: "$1"
    action: "$2"
    outcome: "$3"
- match: "*.signup.*.*"
  name: "signup_events_total"
  labels:
    provider: "$2"
    job: "${1}_server"
- match: "http.*.time"
  name: "http_seconds"
  observer_type: histogram
  histogram_options:
    buckets: [0.01, 0.1, 1, 10]
  labels:
    path: "$1"
- match: "size.*"
  name: "size_bytes"
  scale: 1024
  summary_options:
    quantiles:
    - quantile: 0.5
      error: 0.05
- match: "secret.*"
  name: dropped
  action: drop
- match: '(\\w+)\\.(\\w+)\\.rate$'
  match_type: regex
  name: "${2}_rate"
  labels:
    part: "$1"
"""

LINES = """
plain:1|c
plain:2|c|@0.5
plain.with-dash--and.dots:3|c
level:5|g
level:+2|g
level:-10|g
wait:320|ms
wait:100|ms|@0.1
spread:1:2:3|d|#zone:eu
tagged:1|c|#zone:eu,env:prod
tagged,zone=us:2|c
tagged#zone=asia:3|c
tagged[zone=africa]:4|c
both,zone=eu:1|c|#zone:us
many:1|c:2|c:3|c
test.dispatcher.Foo.send.ok:1|c
web.signup.mail.ok:7|c
http.index.time:50|ms
http.index.time:5000|ms
size.a:3|g
size.b:3|h
secret.thing:1|c
disk.io.rate:4|g
plain:1|g
negative:-1|c
set:1|s
bad
bad:x|c
bad:1|c|#broken
"""

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp|net_conntrack)_|statsd_exporter_(build_info|config_reload|relay_|udp_packet_drops)",
    # These counts depend on how the lines are transported and batched.
    r"value of statsd_exporter_(udp_packets|event_queue_flushed|lines)_total",
    # Counters and gauges are cached separately, and the whole cache is cleared at once.
    r"value of statsd_metric_mapper_cache_",
)


def send(lines: list[str], port: int) -> None:
    """Sends several lines per datagram, no faster than they are read."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for first in range(0, len(lines), 20):
            sender.sendto("\n".join(lines[first : first + 20]).encode(), ("127.0.0.1", port))
            time.sleep(0.001)


def test_statsd_matches_upstream(testbed):
    numbers = random.Random(1)
    lines = LINES.strip().splitlines() + [f"latency:{numbers.lognormvariate(3, 1):.3f}|ms" for _ in range(5000)]
    our_port, their_port = free_ports(2)
    mappings = testbed.directory / "mapping.yml"
    mappings.write_text(MAPPINGS)
    arguments = {"listen_udp": f"127.0.0.1:{our_port}", "listen_tcp": "", "mapping_config_path": str(mappings)}
    ours = start_builtin(testbed, "statsd", arguments)
    listen = (f"--statsd.listen-udp=127.0.0.1:{their_port}", "--statsd.listen-tcp=")
    theirs = start_upstream(testbed, UPSTREAM.path, f"--statsd.mapping-config={mappings}", *listen)
    send(lines, our_port)
    send(lines, their_port)
    time.sleep(1)
    assert_same(ours, theirs, KNOWN)
