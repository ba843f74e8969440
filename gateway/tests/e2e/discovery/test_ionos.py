"""Compares discovery.ionos with Prometheus."""

from e2e.discovery.comparison import check_failures
from e2e.harness import Response


def server(name, *nics, **extra):
    properties = {"name": name, "availabilityZone": "ZONE_2", "cpuFamily": "INTEL_SKYLAKE", "vmState": "RUNNING", "type": "ENTERPRISE"}
    entities = {"nics": {"items": [{"properties": nic} for nic in nics]}, "volumes": {"items": [{"properties": {"image": "debian"}}]}}
    return {"id": f"id-{name}", "metadata": {"state": "AVAILABLE"}, "properties": properties | extra, "entities": entities}


SERVERS = [
    server("a", {"name": "lan-1", "ips": ["10.0.0.1"]}, {"ips": ["10.0.0.2", "10.0.0.3"]}, {"ips": ["10.0.0.4"]}, bootVolume={"id": "v"}),
    server("no-address"),
    server("b", {"name": "wan", "ips": ["192.0.2.1"]}, {"name": "down", "ips": []}, bootCdrom={"id": "c"}, bootVolume=None),
]


def ionos(request, limit=1000):
    if request.headers["Authorization"] != "Basic dTpw":
        return Response(401, {"httpStatus": 401, "messages": [{"errorCode": "315", "message": "Unauthorized"}]})
    if request.path != "/cloudapi/v6/datacenters/dc/servers" or request.query["depth"] != "3":
        return None
    offset = int(request.query.get("offset", "0"))
    end = offset + limit
    links = {"next": f"https://{request.headers['Host']}{request.path}?depth=3&offset={end}&limit={limit}"} if end < len(SERVERS) else {}
    return {"id": "dc/servers", "items": SERVERS[offset:end], "offset": offset, "limit": limit, "_links": links}


def test_servers(discovery):
    api = discovery.serve(ionos, "api.ionos.com")
    settings = {"datacenter_id": "dc", "basic_auth": {"username": "u", "password": "p"}, "refresh_interval": "1s"}
    component = discovery.compare("ionos", settings | api.proxy_settings, 2)
    # Prometheus reads only the first page.
    api.routes = lambda request: ionos(request, limit=2)
    check_failures(api, component, only="offset=2")
