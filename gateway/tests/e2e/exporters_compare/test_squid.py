"""The `squid` exporter matches squid-exporter on the same Squid server."""

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Response, Tool, free_port, http

UPSTREAM = Tool.go("go/squid-exporter", "github.com/boynux/squid-exporter@v1.13.0")
pytestmark = upstream_suite(UPSTREAM, "squid")

CONFIGURATION = """
http_port 127.0.0.1:{port}
visible_hostname localhost
pid_filename none
cache_log {directory}/log
access_log none
coredump_dir {directory}
cache_mem 8 MB
shutdown_lifetime 0 seconds
acl here src 127.0.0.1
http_access allow here
"""

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|squid_exporter_build_info",
    # Upstream looks this value up under a different name than it registers.
    r"only here: squid_info_Page_faults_with_physical_i_o",
    # Each scrape is itself three requests to Squid.
    r"value of squid_(client_http|info|HTTP_Requests)_",
)


def test_squid_matches_upstream(testbed):
    port, config = free_port(), testbed.directory / "squid.conf"
    # Squid writes its log as another user.
    testbed.directory.chmod(0o777)
    config.write_text(CONFIGURATION.format(directory=testbed.directory, port=port))
    # A killed server leaks its shared memory.
    testbed.callback(testbed.process("squid", "--foreground", "-f", config, ready=port).stop)
    origin = testbed.backend(lambda _: Response(200, "hello", {"Cache-Control": "max-age=600"}))
    for number in range(10):
        http(f"{origin.url}/{number % 3}", proxies={"http": f"http://127.0.0.1:{port}"}, timeout=10)
    ours = start_builtin(testbed, "squid", {"address": f"127.0.0.1:{port}"})
    flags = ("-squid-hostname", "127.0.0.1", "-squid-port", port)
    assert_same(ours, start_upstream(testbed, UPSTREAM.path, *flags, listen="-listen 127.0.0.1:{port}"), KNOWN)
