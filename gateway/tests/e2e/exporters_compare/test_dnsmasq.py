"""The `dnsmasq` exporter matches dnsmasq_exporter on the same server and leases file."""

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Tool, free_ports

UPSTREAM = Tool.go("go/dnsmasq_exporter", "github.com/google/dnsmasq_exporter@v0.3.0")
pytestmark = upstream_suite(UPSTREAM, "dnsmasq")

LEASES = """1797726566 00:00:00:00:00:00 10.0.0.1 host-1 ff:00
1797726567 00:00:00:00:00:01 10.0.0.2 * *
nonsense
"""

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|dnsmasq_exporter_build_info",
    # Upstream exposes nothing if the server does not respond.
    r"only here: dnsmasq_up",
)


def test_dnsmasq_matches_upstream(testbed):
    port, forwarder = free_ports(2)
    address, leases = f"127.0.0.1:{port}", testbed.directory / "leases"
    leases.write_text(LEASES)
    flags = ["--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", f"--port={port}"]
    flags += ["--listen-address=127.0.0.1", "--bind-interfaces", f"--server=127.0.0.1#{forwarder}", "--pid-file="]
    testbed.process("dnsmasq", *flags, ready=port)
    ours = start_builtin(testbed, "dnsmasq", {"address": address, "leases_file": str(leases), "expose_leases": True})
    flags = [f"--dnsmasq={address}", f"--leases_path={leases}", "--expose_leases"]
    assert_same(ours, start_upstream(testbed, UPSTREAM.path, *flags, listen="--listen=127.0.0.1:{port}"), KNOWN)
