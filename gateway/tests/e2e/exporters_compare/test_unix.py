"""The `unix` exporter matches node_exporter on this host, with the default collectors and some optional ones."""

from e2e.exporters_compare.exporters import (
    exporters_suite,
    start_builtin,
    start_upstream,
    wait_until_same,
)
from e2e.harness.programs import NODE_EXPORTER

pytestmark = exporters_suite(NODE_EXPORTER)

OPTIONAL = ("buddyinfo", "cgroups", "interrupts", "ksmd", "meminfo_numa", "processes", "softirqs", "tcpstat")
OPTIONAL += ("drbd", "network_route", "qdisc", "swap", "xfrm")

# Metrics that Alloy exposes only if configured.
GUESTS = """
	cpu {
		guest = true
	}
"""

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|node_exporter_build_info",
    # Collector durations, and the exporters' own sockets.
    r"value of node_(scrape_collector_duration_seconds|sockstat_)",
    # Instantaneous values that the scrape itself affects.
    r"node_processes_(threads_)?state\{|value of node_(procs_(running|blocked)|disk_io_now|buddyinfo_blocks)",
    # Metrics that are newer than the release that Alloy embeds.
    r"only here: node_(kernel_hung_|timex_offset_overflow_|scrape_collector_.*'(kernel_hung|dmmultipath|bcachefs)')",
    # Fields of newer kernels, and one of macOS.
    r"only here: node_(memory|ksmd|xfrm)_\w+$|missing: node_filesystem_purgeable_bytes",
    # Upstream reports 0 if another of the disk's files is missing, and recognizes "ro" only on its own.
    r"node_disk_info\{.*'rotational'|value of node_filesystem_readonly",
    # Upstream counts a listener's connection backlog as bytes.
    r"value of node_tcp_connection_states\{'state': '[rt]x_queued_bytes'",
)


def test_unix_matches_upstream(testbed):
    ours = start_builtin(testbed, "unix", {"enable_collectors": OPTIONAL}, GUESTS)
    theirs = start_upstream(testbed, NODE_EXPORTER.path, *(f"--collector.{name}" for name in OPTIONAL))
    wait_until_same(ours, theirs, KNOWN)
