"""The `apache` exporter matches apache_exporter on the same Apache server."""

from e2e.exporters_compare.exporters import (
    exporters_suite,
    start_builtin,
    start_upstream,
    wait_until_same,
)
from e2e.harness import free_port

UPSTREAM = "prometheus-apache-exporter"
pytestmark = exporters_suite(UPSTREAM, "apache2")

CONFIGURATION = """
ServerRoot {directory}
ServerName localhost
PidFile {directory}/pid
ErrorLog {directory}/errors
Listen 127.0.0.1:{port}
DefaultRuntimeDir {directory}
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

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|apache_exporter_build_info",
    # Exposed from the start, so that the first failure shows as an increase.
    r"only here: apache_exporter_scrape_failures_total",
    # Each scrape is itself a request that occupies a worker.
    r"value of apache_(scoreboard|workers|connections|cpu)",
)


def test_apache_matches_upstream(testbed):
    port, config = free_port(), testbed.directory / "apache.conf"
    status = f"http://127.0.0.1:{port}/server-status?auto"
    config.write_text(CONFIGURATION.format(directory=testbed.directory, port=port, modules="/usr/lib/apache2/modules"))
    # A killed server leaks its semaphores.
    testbed.callback(testbed.process("apache2", "-DFOREGROUND", "-f", config, ready=status).stop)
    ours = start_builtin(testbed, "apache", {"scrape_uri": status})
    theirs = start_upstream(testbed, UPSTREAM, f"--scrape_uri={status}", listen="--telemetry.address=127.0.0.1:{port}")
    wait_until_same(ours, theirs, KNOWN)
