"""Compares dnsmasq_exporter with Corten on the same dnsmasq server.

Usage: PYTHONPATH=gateway/tests/e2e dnsmasq.py CORTEN EXPORTER [SERVER]

The arguments are the paths of corten, dnsmasq_exporter and dnsmasq, which this script starts. Exits with 0 if all
differences are known.
"""

import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from expositions import free_port, tell
from program import compare, corten, original, started

LEASES = """1797726566 00:00:00:00:00:00 10.0.0.1 host-1 ff:00
1797726567 00:00:00:00:00:01 10.0.0.2 * *
nonsense
"""

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|dnsmasq_exporter_build_info",
    # Upstream exposes nothing if the server does not respond.
    r"only here: dnsmasq_up",
)


def main(program: str, exporter: str, server: str = "/usr/sbin/dnsmasq") -> int:
    """Runs the comparison and prints the differences."""
    port, other = free_port(), free_port()
    address = f"127.0.0.1:{port}"
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        leases = Path(folder, "leases")
        leases.write_text(LEASES)
        flags = ["--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", f"--port={port}"]
        flags += ["--listen-address=127.0.0.1", "--bind-interfaces", f"--server=127.0.0.1#{other}", "--pid-file="]
        stack.enter_context(started(server, *flags))
        arguments = {"address": address, "leases_file": str(leases), "expose_leases": True}
        ours = stack.enter_context(corten(program, "dnsmasq", arguments))
        flags = [f"--dnsmasq={address}", f"--leases_path={leases}", "--expose_leases"]
        theirs = stack.enter_context(original(exporter, *flags, listen="--listen=127.0.0.1:{port}"))
        found, there = compare(ours, theirs)
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
