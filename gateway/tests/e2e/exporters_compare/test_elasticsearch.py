"""The `elasticsearch` exporter matches elasticsearch_exporter on the same OpenSearch server."""

from pathlib import Path

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Tool, free_port, http

UPSTREAM = Tool.go("go/elasticsearch_exporter", "github.com/prometheus-community/elasticsearch_exporter@v1.5.0")
OPENSEARCH = Tool.maven("opensearch-exporter-jars", Path(__file__).with_name("opensearch.xml"))
pytestmark = upstream_suite(UPSTREAM, OPENSEARCH)

SERVER = """
import java.util.List;
import java.util.Map;
import org.opensearch.common.settings.Settings;
import org.opensearch.node.InternalSettingsPreparer;
import org.opensearch.node.Node;
import org.opensearch.transport.Netty4Plugin;

class Server extends Node {
    Server(Settings settings) {
        super(InternalSettingsPreparer.prepareEnvironment(settings, Map.of(), null, () -> "node"),
            List.of(Netty4Plugin.class), false);
    }

    public static void main(String[] settings) throws Exception {
        Settings.Builder all = Settings.builder();
        for (String setting : settings) {
            String[] parts = setting.split("=", 2);
            all.put(parts[0], parts[1]);
        }
        new Server(all.build()).start();
        Thread.currentThread().join();
    }
}
"""

PARTS = ("all", "indices", "indices_settings", "aliases", "cluster_settings", "shards", "snapshots", "slm", "data_stream")

KNOWN = (
    # The upstream exporter's own process, and a collector that Alloy does not include.
    r": (go|process|promhttp)_|elasticsearch_exporter_build_info|elasticsearch_(scrape_|version|node_shards_)",
    # Always zero upstream.
    r"value of elasticsearch_clusterinfo_version_info",
    # Exposed only after the first failure.
    r"last_retrieval_failure_ts",
    # Roles that later upstream releases also report.
    r"only here: elasticsearch_nodes_roles.*remote_cluster_client",
    # Each scrape is itself a request that changes these values.
    r"value of elasticsearch_(\w+_total_scrapes|jvm_|process_|os_|thread_pool|transport_|breakers|filesystem)",
)


def start_opensearch(testbed):
    """Returns the URL of the server."""
    port, directory = free_port(), testbed.directory
    (directory / "config").mkdir()
    (directory / "Server.java").write_text(SERVER)
    settings = {
        "path.home": directory,
        "path.repo": directory / "snapshots",
        "cluster.name": "compared",
        "node.name": "first",
        # Use the role name that upstream recognizes.
        "node.roles": "master,data,ingest,remote_cluster_client",
        "network.host": "127.0.0.1",
        "http.port": port,
        "transport.port": free_port(),
        "discovery.type": "single-node",
    }
    url, arguments = f"http://127.0.0.1:{port}", (f"{name}={value}" for name, value in settings.items())
    testbed.process("java", "-Xmx512m", "-cp", OPENSEARCH.path / "*", "Server.java", *arguments, ready=url)
    return url


def fill(url, snapshots):
    """Creates data for every exposed metric."""

    def request(method, path, body=None):
        http(url + path, method=method, json=body, timeout=60)

    settings = {"number_of_shards": 2, "mapping.total_fields.limit": 500}
    request("PUT", "/shop", {"settings": settings, "aliases": {"all": {}}})
    request("PUT", "/old", {"settings": {"blocks.read_only": True}})
    for number in range(20):
        request("PUT", f"/shop/_doc/{number}?refresh=true", {"name": f"thing {number}", "price": number})
    request("DELETE", "/shop/_doc/7")
    for _ in range(5):
        request("GET", "/shop/_search?q=thing&request_cache=true&size=0")
    request("PUT", "/_cluster/settings", {"transient": {"cluster.routing.allocation.enable": "primaries"}})
    request("PUT", "/_index_template/streams", {"index_patterns": ["stream-*"], "data_stream": {}})
    request("PUT", "/_data_stream/stream-a")
    request("PUT", "/_snapshot/disk", {"type": "fs", "settings": {"location": str(snapshots)}})
    for number in range(2):
        request("PUT", f"/_snapshot/disk/{number}?wait_for_completion=true", {"indices": "shop"})


def test_elasticsearch_matches_upstream(testbed):
    url = start_opensearch(testbed)
    fill(url, testbed.directory / "snapshots")
    ours = start_builtin(testbed, "elasticsearch", {"address": url, "timeout": "30s", **dict.fromkeys(PARTS, True)})
    flags = (*(f"--es.{part}" for part in PARTS), f"--es.uri={url}", "--es.timeout=30s")
    assert_same(ours, start_upstream(testbed, UPSTREAM.path, *flags), KNOWN)
