"""Tests the limits that all cloud API requests share."""

from harness import Component, DiscoveryTest
from mock_api import Response
from processes import get

CONFIG = 'discovery.scaleway "test" {{\nrole = "instance"\nsecret_key = "k"\napi_url = "{}"\nrefresh_interval = "1s"\n}}'


class LimitsTest(DiscoveryTest):
    def check(self, limit: str, *failures: tuple[Response, str]) -> None:
        api = self.serve(lambda _: {"servers": [{"private_ip": "10.0.0.1"}]})
        url = self.corten(CONFIG.format(api.url), f"--memory.limit={limit}")
        component = Component(f"{url}/api/v0/web/components/discovery.scaleway.test")
        self.wait_until(component.targets, "targets")
        self.check_failures(api, component, failures)

    def test_memory_budget(self) -> None:
        many_pages = {"total_count": 500, "servers": [{"unused": [0] * 400_000}]}
        self.check("128MiB", *((Response(200, body), "memory budget") for body in ([0] * 800_000, many_pages)))

    def test_discovery_does_not_use_the_budget_of_receivers(self) -> None:
        api = self.serve(lambda _: {"servers": [{"private_ip": "10.0.0.1", "unused": [0] * 200_000}]})
        url = self.corten(CONFIG.format(api.url), "--memory.budget=16MiB")
        self.wait_until(Component(f"{url}/api/v0/web/components/discovery.scaleway.test").targets, "targets")

    def test_size_and_retry_after(self) -> None:
        self.check("512MiB", (Response(200, b" " * (65 << 20)), "larger than"), (Response(429, {"message": "quota"}, {"Retry-After": "20"}), "quota"))

    def test_cloudwatch_exporter_retries_throttling(self) -> None:
        points = {"Datapoints": [{"Timestamp": 1, "Sum": 7}]}
        responses = iter(["<R><Account>1</Account></R>", Response(400, {"__type": "ThrottlingException"}), points])
        api = self.serve(lambda _: next(responses))
        job = 'regions = ["r"]\nnamespace = "AWS/SQS"\ndimensions = {QueueName = "q"}\nmetric {\nname = "Sent"\nstatistics = ["Sum"]\n}'
        config = f'prometheus.exporter.cloudwatch "t" {{\nsts_region = "r"\nstatic "s" {{\n{job}\n}}\n}}'
        self.environment |= {"AWS_ENDPOINT_URL": api.url, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
        url = self.corten(config)
        self.wait_until(lambda: get(f"{url}/-/ready"), "readiness")
        self.assertRegex(get(f"{url}/api/v0/component/prometheus.exporter.cloudwatch.t/metrics"), r"aws_sqs_sent_sum\{.*\} 7")
        self.assertIn("/r/monitoring/aws4_request", api.requests[-1].headers["Authorization"])
