"""Compares discovery.vultr with Prometheus."""

from e2e.discovery.comparison import check_failures
from e2e.harness import Response

NAMES = {"id": "a", "label": "Web", "hostname": "web", "os": "Debian", "plan": "vc2", "region": "ams", "server_status": "ok"}
ADDRESSES = {"main_ip": "192.0.2.1", "internal_ip": "10.0.0.1", "v6_main_ip": "2001:db8::1"}
DETAILS = {"os_id": 477, "ram": 2048, "disk": 55, "vcpu_count": 2, "allowed_bandwidth": 3000, "features": ["ipv6"], "tags": ["a", "b"]}
CURSOR = "bmV4+A=="
PAGES = {
    None: {"instances": [NAMES | ADDRESSES | DETAILS], "meta": {"links": {"next": CURSOR}}},
    CURSOR: {"instances": [{"id": "b", "main_ip": "192.0.2.2", "tags": []}], "meta": {"links": {"next": ""}}},
}


def vultr(request):
    if request.headers["Authorization"] != "Bearer token":
        return Response(401, {"error": "Invalid API token."})
    return PAGES.get(request.query.get("cursor")) if request.path == "/v2/instances" else None


def test_instances(discovery):
    api = discovery.serve(vultr, "api.vultr.com")
    discovery.environment["SSL_CERT_FILE"] = api.ca_file
    settings = {"authorization": {"credentials": "token"}, "proxy_url": api.url, "refresh_interval": "2s"}
    check_failures(api, discovery.compare("vultr", settings, 2), only=f"cursor={CURSOR}")
