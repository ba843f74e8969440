"""Tests the limits that all cloud API requests share."""

from harness import Component, DiscoveryTest
from mock_api import Response

CONFIG = 'discovery.scaleway "test" {{\nrole = "instance"\nsecret_key = "k"\napi_url = "{}"\nrefresh_interval = "1s"\n}}'


class LimitsTest(DiscoveryTest):
    def check(self, budget: str, *failures: tuple[Response, str]) -> None:
        api = self.serve(lambda _: {"servers": [{"private_ip": "10.0.0.1"}]})
        url = self.corten(CONFIG.format(api.url), f"--memory.budget={budget}")
        component = Component(f"{url}/api/v0/web/components/discovery.scaleway.test")
        self.wait_until(component.targets, "targets")
        self.check_failures(api, component, failures)

    def test_memory_budget(self) -> None:
        many_pages = {"total_count": 500, "servers": [{"name": "x" * (1 << 20)}]}
        self.check("16MiB", *((Response(200, body), "memory budget") for body in (" " * (17 << 20), [0] * 200_000, many_pages)))

    def test_size_and_retry_after(self) -> None:
        self.check("256MiB", (Response(200, b" " * (65 << 20)), "larger than"), (Response(429, {"message": "quota"}, {"Retry-After": "20"}), "quota"))
