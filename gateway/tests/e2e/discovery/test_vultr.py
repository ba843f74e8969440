"""Compares discovery.vultr with Prometheus."""

from harness import DiscoveryTest
from mock_api import Request, Response

NAMES = {"id": "a", "label": "Web", "hostname": "web", "os": "Debian", "plan": "vc2", "region": "ams", "server_status": "ok"}
ADDRESSES = {"main_ip": "192.0.2.1", "internal_ip": "10.0.0.1", "v6_main_ip": "2001:db8::1"}
DETAILS = {"os_id": 477, "ram": 2048, "disk": 55, "vcpu_count": 2, "allowed_bandwidth": 3000, "features": ["ipv6"], "tags": ["a", "b"]}
CURSOR = "bmV4+A=="
PAGES = {
    None: {"instances": [NAMES | ADDRESSES | DETAILS], "meta": {"links": {"next": CURSOR}}},
    CURSOR: {"instances": [{"id": "b", "main_ip": "192.0.2.2", "tags": []}], "meta": {"links": {"next": ""}}},
}


def vultr(request: Request) -> object:
    if request.headers["Authorization"] != "Bearer token":
        return Response(401, {"error": "Invalid API token."})
    return PAGES.get(request.query.get("cursor")) if request.path == "/v2/instances" else None


class VultrTest(DiscoveryTest):
    def test_instances(self) -> None:
        api = self.serve(vultr, "api.vultr.com")
        self.environment["SSL_CERT_FILE"] = api.ca_file
        settings = {"authorization": {"credentials": "token"}, "proxy_url": api.url, "refresh_interval": "2s"}
        self.check_failures(api, self.compare("vultr", settings, 2), only=f"cursor={CURSOR}")
