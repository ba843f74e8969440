"""Compares node_exporter with Corten on this machine.

Usage: PYTHONPATH=gateway/tests/e2e unix.py CORTEN EXPORTER

The arguments are the paths of corten and node_exporter. Both run their default collectors and some optional ones.
Exits with 0 if all differences are known.
"""

import sys

from expositions import tell
from program import compare_live, corten, original

# Optional collectors that both have.
MORE = ("buddyinfo", "cgroups", "interrupts", "ksmd", "meminfo_numa", "processes", "softirqs", "tcpstat")
MORE += ("drbd", "network_route", "qdisc", "swap", "xfrm")

# Metrics that Alloy exposes only if configured.
GUESTS = """
	cpu {
		guest = true
	}
"""

# Known differences and their reasons.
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


def main(program: str, exporter: str) -> int:
    """Runs the comparison and prints the differences."""
    flags = (f"--collector.{name}" for name in MORE)
    with corten(program, "unix", {"enable_collectors": MORE}, GUESTS) as ours, original(exporter, *flags) as theirs:
        found, there = compare_live(ours, theirs, KNOWN)
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
