"""Tests against Elasticsearch's minimal distribution, which lacks the built-in templates and the histogram types."""

import json
import shutil
from functools import partial
from pathlib import Path

import pytest

from e2e.harness import free_port, run
from e2e.stores.blocks import exporter, output
from e2e.stores.items import ITEMS, SIGNALS, attributes, item, numbers
from e2e.stores.servers import ELASTICSEARCH, ELASTICSEARCH_VERSION, JVM
from e2e.stores.store_bed import call, get, wait_for

pytestmark = pytest.mark.needs("java", "unzip", ELASTICSEARCH)


def time_series_index():
    """An index with the dimensions and the numeric templates that `metrics-otel@mappings` has."""
    dimensions = {"type": "passthrough", "dynamic": True, "time_series_dimension": True}
    properties = {
        "attributes": dimensions | {"priority": 1},
        "resource": {"properties": {"attributes": dimensions | {"priority": 2}}},
        "metrics": {"type": "passthrough", "dynamic": True, "priority": 0},
        "_metric_names_hash": {"type": "keyword", "time_series_dimension": True},
    }
    templates = [{f"{kind}_{field}": {"mapping": {"type": field, "time_series_metric": kind}}} for kind in ("gauge", "counter") for field in ("long", "double")]
    strings = {"strings": {"match_mapping_type": "string", "mapping": {"type": "keyword"}}}
    return {
        "settings": {"mode": "time_series", "routing_path": ["resource.attributes.*"]},
        "mappings": {"properties": properties, "dynamic_templates": [*templates, strings]},
    }


def test_all_signals(bed):
    run("unzip", "-q", *ELASTICSEARCH.path.glob("*.zip"), cwd=bed.directory)
    port = free_port()
    settings = "network.host=127.0.0.1", f"http.port={port}", f"transport.port={free_port()}", "discovery.type=single-node"
    settings += "cluster.routing.allocation.disk.threshold_enabled=false", "xpack.security.enabled=false"
    # Elasticsearch does not run as root. The PID namespace ends the server together with its launcher.
    command = "unshare", "--map-user=1000", "--map-group=1000", "--pid", "--fork", "--mount-proc", "--kill-child", f"elasticsearch-{ELASTICSEARCH_VERSION}/bin/elasticsearch"
    java = Path(shutil.which("java") or "java").resolve().parents[1]
    bed.start(port, *command, *(f"-E{setting}" for setting in settings), ES_JAVA_HOME=str(java), ES_JAVA_OPTS=f"{JVM} -XX:+StartAttachListener")
    url = f"http://127.0.0.1:{port}"
    wait_for(lambda: call("PUT", f"{url}/metrics-generic.otel-default", time_series_index()), "Elasticsearch accepts an index")

    def read(signal):
        call("POST", f"{url}/_refresh")
        return get(f"{url}/{signal}-generic.otel-default/_search?size=10000&filter_path=hits.hits._source")

    bed.gateway(exporter("elasticsearch", url), output(SIGNALS, "exporter.elasticsearch.test"))
    bed.send_with_kills(*SIGNALS)
    for signal in SIGNALS:
        bed.expect_all(partial(read, signal), signal)
    assert numbers("metrics", read("metrics")) == list(range(ITEMS))

    # Another metric of the same series and time is stored, but another value of the same metric is not.
    assert bed.deliver("metrics", [item("metrics", 0) | {"name": "load.peak"}]) == 0
    nested = [{"key": "map", "value": {"kvlistValue": {"values": attributes({"a": "b"})}}}]
    points = [{"timeUnixNano": str(10**18 + value), "asInt": value, "attributes": nested} for value in (1, 2)]
    assert bed.deliver("metrics", [{"name": "calls", "sum": {"aggregationTemporality": 2, "isMonotonic": True, "dataPoints": points}}]) == 1
    fields = json.loads(get(f"{url}/metrics-*/_field_caps?fields=metrics.*"))["fields"]
    assert fields["metrics.calls"]["long"]["time_series_metric"] == "counter"
    assert fields["metrics.load.peak"]["double"]["time_series_metric"] == "gauge"

    def count(index):
        call("POST", f"{url}/{index}/_refresh")
        return json.loads(get(f"{url}/{index}/_count"))["count"]

    def record_for(index):
        return item("logs", 0, **{"elasticsearch.index": index})

    bed.gateway(exporter("elasticsearch", bed.lose_responses(url)), output(["logs"], "exporter.elasticsearch.test"))

    # Retries store each of two equal records once.
    bed.deliver("logs", [record_for("live")] * 2)
    assert count("live") == 2

    # Other indexes pass one that is closed or read-only.
    call("PUT", f"{url}/frozen", {"settings": {"index.blocks.read_only": True}})
    call("PUT", f"{url}/closed")
    call("POST", f"{url}/closed/_close")
    for total in 3, 4:
        bed.send("logs", map(record_for, ("frozen", "closed", "live")))
        wait_for(lambda total=total: count("live") == total, "the live index")
    call("PUT", f"{url}/frozen/_settings", {"index.blocks.read_only": False})
    call("POST", f"{url}/closed/_open")
    bed.drain()
    assert count("frozen,closed") == 4

    # An index that rejects IDs.
    call("PUT", f"{url}/series", time_series_index())
    assert bed.deliver("logs", [record_for("series")]) == 0
    assert count("series") == 1
