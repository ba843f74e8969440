"""Compares squid-exporter with Corten on the same Squid server.

Usage: PYTHONPATH=gateway/tests/e2e squid.py CORTEN EXPORTER [SERVER]

The arguments are the paths of corten, squid-exporter 1.13 or later, and squid, which this script starts. Exits with
0 if all differences are known.
"""

import sys
import tempfile
import urllib.request
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from expositions import free_port, tell, wait_for
from program import compare, corten, original, started

CONFIGURATION = """
http_port 127.0.0.1:{port}
visible_hostname localhost
pid_filename none
cache_log {folder}/log
access_log none
coredump_dir {folder}
cache_mem 8 MB
shutdown_lifetime 0 seconds
acl here src 127.0.0.1
http_access allow here
"""

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|squid_exporter_build_info",
    # Upstream looks this value up under a different name than it registers.
    r"only here: squid_info_Page_faults_with_physical_i_o",
    # Each scrape is itself three requests to Squid.
    r"value of squid_(client_http|info|HTTP_Requests)_",
)


class Pages(BaseHTTPRequestHandler):
    """A server behind the proxy."""

    def do_GET(self) -> None:  # noqa: N802
        """Responds with a cacheable page."""
        self.send_response(200)
        self.send_header("Content-Length", "5")
        self.send_header("Cache-Control", "max-age=600")
        self.end_headers()
        self.wfile.write(b"hello")

    def log_message(self, *_: object) -> None:
        """Disables request logging."""


def main(program: str, exporter: str, server: str = "/usr/sbin/squid") -> int:
    """Runs the comparison and prints the differences."""
    port = free_port()
    pages = ThreadingHTTPServer(("127.0.0.1", 0), Pages)
    Thread(target=pages.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        Path(folder).chmod(0o777)
        file = Path(folder, "squid.conf")
        file.write_text(CONFIGURATION.format(folder=folder, port=port))
        stack.enter_context(started(server, "--foreground", "-f", str(file)))
        url = f"http://127.0.0.1:{port}"
        wait_for(url)
        proxy = urllib.request.build_opener(urllib.request.ProxyHandler({"http": url}))
        for number in range(10):
            proxy.open(f"http://127.0.0.1:{pages.server_port}/{number % 3}", timeout=10).read()
        ours = stack.enter_context(corten(program, "squid", {"address": f"127.0.0.1:{port}"}))
        flags = ("-squid-hostname", "127.0.0.1", "-squid-port", str(port))
        theirs = stack.enter_context(original(exporter, *flags, listen="-listen 127.0.0.1:{port}"))
        found, there = compare(ours, theirs)
    pages.shutdown()
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
