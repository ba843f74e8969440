"""Compares discovery.hetzner with Prometheus."""

from e2e.discovery.comparison import check_failures, wait_for
from e2e.harness import Response

CLOUD_SERVER = {
    "id": 1,
    "name": "web",
    "status": "running",
    "public_net": {"ipv4": {"ip": "192.0.2.1"}, "ipv6": {"ip": "2001:db8::/64"}},
    "private_net": [{"network": 7, "ip": "10.0.0.2"}],
    "server_type": {"name": "cx22", "cores": 2, "cpu_type": "shared", "memory": 4.0, "disk": 40},
    "datacenter": {"name": "fsn1-dc14", "location": {"name": "fsn1", "network_zone": "eu-central"}},
    "image": {"name": "debian-12", "description": "Debian 12", "os_flavor": "debian", "os_version": "12"},
    "labels": {"a.b/c": "d", "empty": ""},
}
PRIVATE_SERVER = CLOUD_SERVER | {"id": 2, "public_net": {"ipv4": None, "ipv6": None}, "image": None, "labels": {}}
ROBOT_SERVER = {"server_ip": "192.0.2.1", "server_name": "db", "dc": "NBG1-DC1", "status": "ready", "product": "AX41", "cancelled": False}


def cloud(request):
    if request.headers["Authorization"] != "Bearer token":
        return Response(401, {"error": {"code": "unauthorized"}})
    name, page = request.path.removeprefix("/v1/"), int(request.query.get("page", "1"))
    servers = [CLOUD_SERVER] if request.query.get("label_selector") == "a.b/c=d" else [CLOUD_SERVER, PRIVATE_SERVER]
    items = {"servers": servers, "networks": [{"id": 6, "name": "other"}, {"id": 7, "name": "back-end"}]}[name]
    return {name: [items[page - 1]], "meta": {"pagination": {"page": page, "next_page": page + 1 if page < len(items) else None}}}


def robot(request):
    if (request.path, request.headers["Authorization"]) != ("/server", "Basic YTpi"):
        return None
    subnets = None, [{"ip": "192.0.2.8", "mask": "29"}, {"ip": "2001:db8::", "mask": "64"}]
    return [{"server": ROBOT_SERVER | {"server_number": number, "subnet": subnet}} for number, subnet in enumerate(subnets)]


def test_cloud(discovery):
    api = discovery.serve(cloud, "api.hetzner.cloud")
    settings = {"role": "hcloud", "bearer_token": "token", "refresh_interval": "2s"} | api.proxy_settings
    component = discovery.compare("hetzner", settings, 2, newer_labels=["__meta_hetzner_hcloud_location"])
    assert component.targets()[0]["__meta_hetzner_hcloud_location_network_zone"] == "eu-central"
    check_failures(api, component, only="page=2")

    discovery.environment["SSL_CERT_FILE"] = api.ca_file
    selected = discovery.component("hetzner", f'role = "hcloud"\nbearer_token = "token"\nproxy_url = "{api.url}"\nlabel_selector = "a.b/c=d"')
    wait_for(lambda: len(selected.targets()) == 1, "only the selected server is a target")


def test_robot(discovery):
    api = discovery.serve(robot, "robot-ws.your-server.de")
    settings = {"role": "robot", "basic_auth": {"username": "a", "password": "b"}, "refresh_interval": "2s"} | api.proxy_settings
    component = discovery.compare("hetzner", settings, 2, newer_labels=["__meta_hetzner_robot_datacenter"])
    assert component.targets()[0]["__meta_hetzner_robot_datacenter"] == "nbg1-dc1"
    api.routes = lambda _: Response(404, {"error": {"status": 404, "code": "SERVER_NOT_FOUND"}})
    wait_for(lambda: not component.targets(), "the targets are gone")
