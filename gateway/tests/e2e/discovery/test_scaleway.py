"""Compares discovery.scaleway with Prometheus."""

from e2e.discovery.comparison import check_failures, wait_for
from e2e.harness import Response

UUID = "11111111-1111-1111-1111-111111111111"
SETTINGS = {"project_id": UUID, "access_key": "SCW" + "X" * 17, "name_filter": "web", "tags_filter": ["a", "b"], "refresh_interval": "1s"}
SERVER = {"name": "web", "zone": "fr-par-1", "tags": ["a", "b"]}
INSTANCE = SERVER | {"boot_type": "local", "hostname": "h", "organization": "o", "project": "p", "state": "running", "commercial_type": "DEV1-S"}
INSTANCE |= {"image": {"id": "i", "name": "Debian", "arch": "x86_64"}, "security_group": {"id": "g", "name": "default"}}
METAL = SERVER | {"status": "ready", "project_id": "p", "offer_id": "o3"}
IPV6 = {"version": "IPv6", "address": "2001:db8::1"}
LISTS = {
    "/instance/v1/zones/fr-par-1/servers": [
        INSTANCE | {"id": "1", "private_ip": "10.0.0.1", "public_ip": {"address": "192.0.2.1"}, "ipv6": {"address": "2001:db8::1"}},
        INSTANCE | {"id": "2", "private_ip": "10.0.0.2", "location": {"cluster_id": "4", "hypervisor_id": "5", "node_id": "6"}},
        INSTANCE | {"id": "no-address", "private_ip": None, "public_ip": None},
        INSTANCE | {"id": "4", "private_ip": "10.0.0.4"},
    ],
    "/baremetal/v1/zones/fr-par-1/servers": [
        METAL | {"id": "1", "install": {"os_id": "s"}, "ips": [IPV6, *({"version": "IPv4", "address": f"192.0.2.{n}"} for n in (1, 2))]},
        METAL | {"id": "2", "install": None, "ips": [IPV6], "offer_id": "retired"},
    ],
    "/baremetal/v1/zones/fr-par-1/offers": [{"id": f"o{n}", "name": f"EM-{n}"} for n in range(4)],
    "/baremetal/v1/zones/fr-par-1/os": [{"id": "s", "name": "Ubuntu", "version": "24.04"}],
}


def scaleway(request):
    if request.headers["X-Auth-Token"] != UUID:
        return Response(401, {"message": "authentication is denied"})
    is_instance, field = request.path.startswith("/instance"), request.path.rpartition("/")[2]
    filters = {name: values for name, values in request.queries.items() if "page" not in name and "order" not in name}
    if field == "servers" and filters != {"name": ["web"], "tags": ["a,b"] if is_instance else ["a", "b"]}:
        return Response(400, {"message": f"unexpected filters {filters}"})
    items, page = LISTS[request.path], int(request.query.get("page", "1"))
    body = {field: items[2 * page - 2 : 2 * page]}
    return Response(200, body, {"X-Total-Count": str(len(items))}) if is_instance else body | {"total_count": len(items)}


def test_instances(discovery):
    api = discovery.serve(scaleway, "api.scaleway.com")
    (discovery.directory / "key").write_text(f"{UUID}\r\n")
    settings = SETTINGS | api.proxy_settings | {"role": "instance", "secret_key_file": str(discovery.directory / "key")}
    component = discovery.compare("scaleway", settings, 3)
    check_failures(api, component, only="page=2")
    # Only later versions of Prometheus discover instances without a private address.
    ipv6 = INSTANCE | {"ipv6": {"address": "2001:db8::1"}}
    api.routes = lambda _: {"servers": [ipv6, ipv6 | {"public_ip": {"address": "192.0.2.1"}}]}
    wait_for(lambda: component.values("__address__") == ["192.0.2.1:80", "[2001:db8::1]:80"], "public addresses are targets")


def test_baremetal(discovery):
    api = discovery.serve(scaleway)
    discovery.compare("scaleway", SETTINGS | {"role": "baremetal", "secret_key": UUID, "api_url": api.url, "port": 9100}, 2)
