"""Compares elasticsearch_exporter with Corten on the same OpenSearch server.

Usage: PYTHONPATH=gateway/tests/e2e elasticsearch.py CORTEN EXPORTER JARS

CORTEN and EXPORTER are the paths of the programs. JARS is a directory with the OpenSearch 2 jars
`org.opensearch:opensearch`, `org.opensearch.plugin:transport-netty4-client`, `org.apache.logging.log4j:log4j-core`
and their dependencies. This script starts the server. Exits with 0 if all differences are known.
"""

import json
import sys
import tempfile
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from expositions import free_port, tell, wait_for
from program import compare, corten, original, started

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

# Known differences and their reasons.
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


def ask(url: str, method: str, path: str, body: object = None) -> None:
    """Sends a request that must succeed."""
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(url + path, data, {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(request, timeout=60) as answer:
        answer.read()


def fill(url: str, folder: Path) -> None:
    """Creates data for every exposed metric."""
    ask(url, "PUT", "/shop", {"settings": {"number_of_shards": 2, "mapping.total_fields.limit": 500}, "aliases": {"all": {}}})
    ask(url, "PUT", "/old", {"settings": {"blocks.read_only": True}})
    for number in range(20):
        ask(url, "PUT", f"/shop/_doc/{number}?refresh=true", {"name": f"thing {number}", "price": number})
    ask(url, "DELETE", "/shop/_doc/7")
    for _ in range(5):
        ask(url, "GET", "/shop/_search?q=thing&request_cache=true&size=0")
    ask(url, "PUT", "/_cluster/settings", {"transient": {"cluster.routing.allocation.enable": "primaries"}})
    ask(url, "PUT", "/_index_template/streams", {"index_patterns": ["stream-*"], "data_stream": {}})
    ask(url, "PUT", "/_data_stream/stream-a")
    ask(url, "PUT", "/_snapshot/disk", {"type": "fs", "settings": {"location": str(folder / "snapshots")}})
    for number in range(2):
        ask(url, "PUT", f"/_snapshot/disk/{number}?wait_for_completion=true", {"indices": "shop"})


def main(program: str, exporter: str, jars: str) -> int:
    """Runs the comparison and prints the differences."""
    port, transport = free_port(), free_port()
    url = f"http://127.0.0.1:{port}"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name, ExitStack() as stack:
        folder = Path(name)
        (folder / "config").mkdir()
        (folder / "Server.java").write_text(SERVER)
        settings = {
            "path.home": folder,
            "path.repo": folder / "snapshots",
            "cluster.name": "compared",
            "node.name": "first",
            # Use the role name that upstream recognizes.
            "node.roles": "master,data,ingest,remote_cluster_client",
            "network.host": "127.0.0.1",
            "http.port": port,
            "transport.port": transport,
            "discovery.type": "single-node",
        }
        command = ["java", "-Xmx512m", "-cp", f"{jars}/*", str(folder / "Server.java")]
        stack.enter_context(started(*command, *(f"{name}={value}" for name, value in settings.items())))
        wait_for(url, 120)
        fill(url, folder)
        parts = dict.fromkeys(PARTS, True)
        ours = stack.enter_context(corten(program, "elasticsearch", {"address": url, "timeout": "30s", **parts}))
        theirs = stack.enter_context(
            original(exporter, *(f"--es.{part}" for part in PARTS), f"--es.uri={url}", "--es.timeout=30s")
        )
        found, there = compare(ours, theirs)
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
