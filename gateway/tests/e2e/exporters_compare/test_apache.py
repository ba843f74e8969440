"""Compares apache_exporter with Corten on the same Apache server.

Usage: PYTHONPATH=gateway/tests/e2e apache.py CORTEN EXPORTER [SERVER]

The arguments are the paths of corten, apache_exporter and apache2, which this script starts. Exits with 0 if all
differences are known.
"""

import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from expositions import free_port, tell, wait_for
from program import compare_live, corten, original, started

CONFIGURATION = """
ServerRoot {folder}
ServerName localhost
PidFile {folder}/pid
ErrorLog {folder}/errors
Listen 127.0.0.1:{port}
DefaultRuntimeDir {folder}
LoadModule mpm_event_module {modules}/mod_mpm_event.so
LoadModule authz_core_module {modules}/mod_authz_core.so
LoadModule status_module {modules}/mod_status.so
LoadModule slotmem_shm_module {modules}/mod_slotmem_shm.so
LoadModule proxy_module {modules}/mod_proxy.so
LoadModule proxy_http_module {modules}/mod_proxy_http.so
LoadModule proxy_balancer_module {modules}/mod_proxy_balancer.so
LoadModule lbmethod_byrequests_module {modules}/mod_lbmethod_byrequests.so
ExtendedStatus On
ProxyStatus On
<Location /server-status>
  SetHandler server-status
</Location>
<Proxy "balancer://pool">
  BalancerMember "http://127.0.0.1:1"
  BalancerMember "http://127.0.0.1:2"
</Proxy>
ProxyPass "/pool" "balancer://pool"
"""

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|apache_exporter_build_info",
    # Exposed from the start, so that the first failure shows as an increase.
    r"only here: apache_exporter_scrape_failures_total",
    # Each scrape is itself a request that occupies a worker.
    r"value of apache_(scoreboard|workers|connections|cpu)",
)


def main(program: str, exporter: str, server: str = "/usr/sbin/apache2") -> int:
    """Runs the comparison and prints the differences."""
    port = free_port()
    status = f"http://127.0.0.1:{port}/server-status?auto"
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        Path(folder).chmod(0o755)
        file = Path(folder, "apache.conf")
        file.write_text(CONFIGURATION.format(folder=folder, port=port, modules="/usr/lib/apache2/modules"))
        stack.enter_context(started(server, "-DFOREGROUND", "-f", str(file)))
        wait_for(status)
        ours = stack.enter_context(corten(program, "apache", {"scrape_uri": status}))
        theirs = stack.enter_context(original(exporter, f"--scrape_uri={status}", listen="--telemetry.address=127.0.0.1:{port}"))
        found, there = compare_live(ours, theirs, KNOWN)
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
