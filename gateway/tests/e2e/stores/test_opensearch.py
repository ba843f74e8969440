"""Tests the OpenSearch and Elasticsearch exporters against one OpenSearch server."""

import re
from functools import partial

import pytest

from e2e.harness import free_port
from e2e.stores.blocks import exporter, output
from e2e.stores.items import attributes, item, numbers
from e2e.stores.servers import JVM, OPENSEARCH
from e2e.stores.store_bed import StoreBed, call, get, wait_for

pytestmark = pytest.mark.needs(OPENSEARCH)


@pytest.fixture(scope="module")
def url(module_testbed):
    bed = StoreBed(module_testbed)
    port, home = free_port(), OPENSEARCH.path / "libexec/opensearch"
    (home / "plugins").mkdir(exist_ok=True)
    settings = {
        "network.host": "127.0.0.1",
        "http.port": port,
        "transport.port": free_port(),
        "discovery.type": "single-node",
        "cluster.routing.allocation.disk.threshold_enabled": "false",
        "path.data": bed.directory / "index",
        "path.logs": bed.directory / "logs",
    }
    # OpenSearch does not run as root.
    command = "unshare", "--map-user=1000", str(home / "bin/opensearch"), *(f"-E{key}={value}" for key, value in settings.items())
    bed.start(port, *command, OPENSEARCH_JAVA_HOME=str(OPENSEARCH.path / "lib/jvm"), OPENSEARCH_JAVA_OPTS=JVM)
    url = f"http://127.0.0.1:{port}"
    wait_for(lambda: call("PUT", f"{url}/_index_template/otel", {"index_patterns": ["*.otel-*"], "data_stream": {}}), "OpenSearch accepts a template")
    return url


def use(bed, url, kind, index, *lines):
    bed.gateway(exporter(kind, url, f'logs_index = "{index}"', *lines), output(["logs"], f"exporter.{kind}.test"))


def search(url, index):
    call("POST", f"{url}/_refresh")
    return get(f"{url}/{index}/_search?size=10000")


def test_attribute_that_is_the_parent_of_another(bed, url):
    use(bed, url, "opensearch", "dots")
    assert bed.deliver("logs", [item("logs", 0, **{"code.function": "a", "code.function.name": "b"})]) == 0
    # A conflict between documents.
    assert bed.deliver("logs", [item("logs", 1, source="a"), item("logs", 2, **{"source.address": "b"}), item("logs", 3)]) == 1


def test_duplicate_keys(bed, url):
    use(bed, url, "elasticsearch", "keys")
    assert bed.deliver("logs", [item("logs", 0) | {"attributes": attributes({"a": "b"}) * 2}]) == 0


def test_data_stream_in_the_none_mode(bed, url):
    use(bed, url, "elasticsearch", "", 'mapping { mode = "none" }')
    bed.deliver("logs", [item("logs", 0, **{"data_stream.dataset": "shop"})])
    assert '"Attributes.data_stream.type":"logs"' in search(url, "logs-shop-default")


def test_circuit_breaker(bed, url):
    limit = "network.breaker.inflight_requests.limit"
    call("PUT", f"{url}/_cluster/settings", {"transient": {limit: "1kb"}})
    use(bed, url, "opensearch", "breaker")
    bed.send("logs", [item("logs", 0, padding="x" * 2000)])
    wait_for(lambda: re.search("429.*Data too large", bed.node.output()), "the rejection")
    call("PUT", f"{url}/_cluster/settings", {"transient": {limit: None}})
    bed.drain()
    assert bed.node.metric("corten_dead_letter_items") == 0
    assert numbers("logs", search(url, "breaker")) == [0]


def test_late_record_for_a_closed_index(bed, url):
    call("PUT", f"{url}/dated-1970")
    call("POST", f"{url}/dated-1970/_close")
    use(bed, url, "opensearch", "dated", 'logs_index_time_format = "yyyy"')
    bed.send("logs", [item("logs", 0) | {"timeUnixNano": "1"}])
    bed.send("logs", [item("logs", 1)])
    wait_for(lambda: numbers("logs", search(url, "dated-2*")) == [1], "the current record")
    call("POST", f"{url}/dated-1970/_open")
    bed.drain()
    assert numbers("logs", search(url, "dated-1970")) == [0]


@pytest.mark.parametrize(("index", "error"), [("alias", "no write index"), ("missing", "index_not_found")])
def test_data_stays_queued_until_its_index_exists(bed, url, index, error):
    call("PUT", f"{url}/_cluster/settings", {"transient": {"action.auto_create_index": False}})
    bed.testbed.callback(call, "PUT", f"{url}/_cluster/settings", {"transient": {"action.auto_create_index": None}})
    if index == "alias":
        call("PUT", f"{url}/old", {"aliases": {"alias": {"is_write_index": False}}})
    use(bed, url, "opensearch", index)
    bed.send("logs", [item("logs", 0)])
    wait_for(lambda: error in bed.node.output(), f"Corten logs {error}")
    call("PUT", f"{url}/{index}-new", {"aliases": {index: {"is_write_index": True}}})
    bed.drain()
    assert numbers("logs", search(url, index)) == [0]


def test_kills_and_cluster_faults(bed, url):
    dead_node = f'additional_endpoints = ["http://127.0.0.1:{free_port()}"]'
    config = exporter("opensearch", url, dead_node) + exporter("elasticsearch", url)
    bed.gateway(config, output(("logs", "traces"), "exporter.opensearch.test", "exporter.elasticsearch.test"))
    bed.send_with_kills("logs", "traces")
    for kind in "logs", "traces":
        bed.expect_all(partial(search, url, f"ss4o_{kind}-default-namespace"), kind)
        bed.expect_all(partial(search, url, f"{kind}-generic.otel-default"), kind)
    assert "logs-generic.otel-default" in get(f"{url}/_data_stream")

    # Faults of the cluster keep the data queued, and mapping errors affect only their documents.
    mappings = {"properties": {"attributes.size": {"type": "long"}}}
    call("PUT", f"{url}/typed", {"mappings": mappings, "settings": {"index.blocks.write": True}})
    bed.gateway(exporter("opensearch", url, 'logs_index = "typed"', 'pipeline = "p"'), output(["logs"], "exporter.opensearch.test"))
    bed.send("logs", (item("logs", number, size="1" if number % 4 else "large") for number in range(100)))
    health = partial(bed.page, "/api/v0/web/components/otelcol.exporter.opensearch.test")
    wait_for(lambda: "pipeline with id" in health(), "the missing pipeline")
    call("PUT", f"{url}/_ingest/pipeline/p", {"processors": []})
    wait_for(lambda: "cluster_block_exception" in health(), "the write block")
    call("PUT", f"{url}/typed/_settings", {"index.blocks.write": False})
    bed.drain()
    assert numbers("logs", search(url, "typed")) == [number for number in range(100) if number % 4]
    assert bed.node.metric("corten_dead_letter_items") == 25
