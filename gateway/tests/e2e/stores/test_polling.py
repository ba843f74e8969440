"""Kills the gateway while scrapes of mock endpoints are queued."""

import json

import pytest

from e2e.harness import Response
from e2e.stores.blocks import RETRY, block, output
from e2e.stores.store_bed import wait_for


@pytest.fixture
def pages():
    return {}


@pytest.fixture
def url(start_backend, pages):
    return start_backend(lambda request: pages.get(request.path, Response(404))).url


def check_kills(bed, pages, kind, path, response, *arguments):
    """Gives each process its own `VALUE` to scrape. Nothing can be delivered until the last one."""
    values, obstacle = ("1111", "2222", "3333", "4444"), bed.directory / "out"
    obstacle.touch()
    receiver = block(f'otelcol.receiver.{kind} "test"', 'collection_interval = "1s"', *arguments, output(["metrics"], "exporter.file.test"))
    bed.gateway(receiver + block('otelcol.exporter.file "test"', 'path = "out/data.json"', RETRY))
    for value in values:
        queued = bed.node.metric("corten_queue_items")
        pages[path] = response.replace("VALUE", value)
        wait_for(lambda queued=queued: bed.node.metric("corten_queue_items") > queued, "a scrape")
        del pages[path]
        bed.kill_and_restart()
        wait_for(lambda queued=queued: bed.node.metric("corten_queue_items") > queued, "the recovered queue")
    obstacle.unlink()
    wait_for(lambda: all(f'"{value}"' in bed.files("out/*.json") for value in values), "every value")


def test_ecs(bed, pages, url):
    bed.environment["ECS_CONTAINER_METADATA_URI_V4"] = url
    pages["/task"] = json.dumps({"TaskARN": "arn:aws:ecs:eu-west-1:1:task/shop/a", "Containers": [{"DockerId": "a"}]})
    check_kills(bed, pages, "awsecscontainermetrics", "/task/stats", '{"a": {"id": "a", "memory_stats": {"usage": VALUE}}}')


def test_kubelet(bed, pages, url):
    summary = '{"node": {"nodeName": "a", "memory": {"usageBytes": VALUE}}, "pods": []}'
    check_kills(bed, pages, "kubeletstats", "/stats/summary", summary, f'endpoint = "{url}"', 'auth_type = "none"')
