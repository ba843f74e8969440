"""Tests the limits that all cloud API requests share."""

import re

from e2e.discovery.comparison import Component, check_failures, wait_for
from e2e.harness import Response

CONFIG = 'discovery.scaleway "test" {{\nrole = "instance"\nsecret_key = "k"\napi_url = "{}"\nrefresh_interval = "1s"\n}}'


def check_limit(discovery, limit, *failures):
    api = discovery.serve(lambda _: {"servers": [{"private_ip": "10.0.0.1"}]})
    component = Component(discovery.node(CONFIG.format(api.url), {"memory.limit": limit}), "discovery.scaleway.test")
    wait_for(component.targets, "Corten has targets")
    check_failures(api, component, failures)


def test_memory_budget(discovery):
    many_pages = {"total_count": 500, "servers": [{"unused": [0] * 400_000}]}
    check_limit(discovery, "128MiB", *((Response(200, body), "memory budget") for body in ([0] * 800_000, many_pages)))


def test_discovery_does_not_use_the_budget_of_receivers(discovery):
    api = discovery.serve(lambda _: {"servers": [{"private_ip": "10.0.0.1", "unused": [0] * 200_000}]})
    node = discovery.node(CONFIG.format(api.url), {"memory.budget": "16MiB"})
    wait_for(Component(node, "discovery.scaleway.test").targets, "Corten has targets")


def test_size_and_retry_after(discovery):
    check_limit(discovery, "512MiB", (Response(200, b" " * (65 << 20)), "larger than"), (Response(429, {"message": "quota"}, {"Retry-After": "20"}), "quota"))


def test_cloudwatch_exporter_retries_throttling(discovery):
    points = {"Datapoints": [{"Timestamp": 1, "Sum": 7}]}
    responses = iter(["<R><Account>1</Account></R>", Response(400, {"__type": "ThrottlingException"}), points])
    api = discovery.serve(lambda _: next(responses))
    job = 'regions = ["r"]\nnamespace = "AWS/SQS"\ndimensions = {QueueName = "q"}\nmetric {\nname = "Sent"\nstatistics = ["Sum"]\n}'
    config = f'prometheus.exporter.cloudwatch "t" {{\nsts_region = "r"\nstatic "s" {{\n{job}\n}}\n}}'
    discovery.environment |= {"AWS_ENDPOINT_URL": api.url, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
    page = discovery.node(config).request("/api/v0/component/prometheus.exporter.cloudwatch.t/metrics", timeout=60)
    assert re.search(r"aws_sqs_sent_sum\{.*\} 7", page.text)
    assert "/r/monitoring/aws4_request" in api.requests[-1].headers["Authorization"]
