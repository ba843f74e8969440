"""Compares discovery.digitalocean with Prometheus."""

from e2e.discovery.comparison import check_failures, expect
from e2e.harness import Response

URL = "https://api.digitalocean.com/v2/droplets"
DROPLET = {"name": "web", "status": "active", "size_slug": "s-1", "region": {"slug": "fra1"}, "image": {"name": "Backup", "slug": None}}
PRIVATE = {"type": "private", "ip_address": "10.0.0.1"}
NETWORKS = {"v4": [PRIVATE, {"type": "public", "ip_address": "192.0.2.1"}], "v6": [{"type": "public", "ip_address": "2001:db8::1"}]}


def digitalocean(request):
    if request.headers["Authorization"] != "Bearer token":
        return Response(401, {"id": "unauthorized"})
    if request.path != "/v2/droplets":
        return None
    if request.query.get("page", "1") == "1":
        full = {"id": 1, "networks": NETWORKS, "tags": ["a", "b"], "features": ["ipv6"], "vpc_uuid": "v", "image": {"slug": "debian"}}
        return {"droplets": [DROPLET | full], "links": {"pages": {"next": f"{URL}?page=2", "last": f"{URL}?page=2"}}}
    droplets = [DROPLET | {"id": 2, "networks": {"v4": [PRIVATE]}, "tags": []}, DROPLET | {"id": 3, "networks": {"v4": []}}]
    return {"droplets": droplets, "links": {"pages": {"prev": f"{URL}?page=1"}}}


def test_droplets(discovery):
    api = discovery.serve(digitalocean, "api.digitalocean.com")
    discovery.environment["SSL_CERT_FILE"] = api.ca_file
    settings = {"authorization": {"credentials": "token"}, "proxy_url": api.url, "refresh_interval": "2s"}
    check_failures(api, discovery.compare("digitalocean", settings, 2), only="page=2")


def test_databases(discovery):
    """Prometheus 2 does not have this role."""
    first = {"id": "1", "engine": "pg", "num_nodes": 2, "tags": ["t"], "private_connection": {"host": "a"}, "connection": {"host": "b"}}
    pages = {"1": [first], "2": [{"connection": {"host": "c"}}, {"status": "creating"}]}
    api = discovery.serve(lambda request: {"databases": pages.get(request.query["page"])}, "api.digitalocean.com")
    component = discovery.discover("digitalocean", api.proxy_settings | {"role": "databases", "bearer_token": "token"})
    expect(component, "a:80", "c:80")
    expected = {"id": "1", "engine": "pg", "num_nodes": "2", "tag_t": "true", "private_host": "a", "host": "b"}
    assert component.labels("__meta_digitalocean_db_") == expected
