"""Compares the targets and the token requests of discovery.openstack with those of Prometheus."""

import json

import pytest

from e2e.discovery.comparison import check_failures, wait_for
from e2e.harness import Response

SERVER = {"name": "web", "status": "ACTIVE", "tenant_id": "t", "user_id": "u", "flavor": {"id": "1"}, "image": "", "metadata": {"a-b": "c"}}
SERVERS = [
    SERVER | {"id": "a", "image": {"id": "debian"}, "addresses": {"one": [{"addr": "10.0.0.1"}, {"addr": "192.0.2.1"}]}},
    SERVER | {"id": "b", "addresses": {}},
    SERVER | {"id": "c", "tenant_id": "other", "addresses": {"two": [{"addr": "10.0.0.1"}], "three": [{"addr": "fd00::1"}]}},
]
HYPERVISOR = {"id": 1, "host_ip": "10.1.0.1", "hypervisor_hostname": "host", "hypervisor_type": "QEMU", "state": "up", "status": "enabled"}
CAPACITY = {"cpu_info": {}, "hypervisor_version": 1, "free_disk_gb": 1, "local_gb": 1, "service": {"id": 1}}
RESOURCES = {
    "/compute/os-hypervisors/detail": {"hypervisors": [HYPERVISOR | CAPACITY]},
    # Prometheus 2 reads floating IPs from Nova, and later versions from Neutron.
    "/compute/os-floating-ips": {"floating_ips": [{"id": "f", "instance_id": "a", "fixed_ip": "10.0.0.1", "ip": "192.0.2.1"}]},
    "/network/v2.0/floatingips": {"floatingips": [{"port_id": "p", "fixed_ip_address": "10.0.0.1", "floating_ip_address": "192.0.2.1"}]},
    "/load-balancer/v2.0/lbaas/loadbalancers": {"loadbalancers": [{"id": "l", "vip_address": "10.0.0.1", "vip_port_id": "p"}, {"id": "m"}]},
    "/load-balancer/v2.0/lbaas/listeners": {
        "listeners": [{"protocol": name, "protocol_port": port, "loadbalancers": [{"id": "l"}]} for name, port in (("HTTP", 80), ("PROMETHEUS", 81))],
    },
    "/network/v2.0/ports": {"ports": [{"id": "p", "device_id": "a"}]},
}


def openstack(request):
    url = f"http://{request.headers['Host']}"
    if request.path == "/v3/auth/tokens":
        others = [{"region": "two", "interface": "public", "url": url}, {"region": "one", "interface": "admin", "url": url}]
        catalog = [
            {"type": kind, "endpoints": [*others, {"region": "one", "interface": "public", "url": f"{url}/{kind}"}]}
            for kind in ("compute", "network", "load-balancer")
        ]
        return Response(201, {"token": {"catalog": catalog}}, {"X-Subject-Token": "token"})
    if request.headers["X-Auth-Token"] != "token":
        return Response(401)
    if request.path != "/compute/servers/detail":
        return RESOURCES.get(request.path)
    if "marker" in request.query:
        return {"servers": SERVERS[2:]}
    links = [{"rel": "next", "href": f"{url}{request.path}?all_tenants=true&marker=b"}]
    return {"servers": SERVERS[:2], "servers_links": links if "all_tenants" in request.query else []}


@pytest.fixture
def api(discovery):
    return discovery.serve(openstack)


def check_role(discovery, api, role, count, **settings):
    defaults = {"role": role, "region": "one", "identity_endpoint": f"{api.url}/v3", "refresh_interval": "2s"}
    component = discovery.compare("openstack", defaults | settings, count, newer_labels=["__meta_openstack_instance_image"])
    logins = {json.dumps(json.loads(request.body), sort_keys=True) for request in api.requests if request.method == "POST"}
    assert len(logins) == 1, logins
    return component


def test_instances_with_a_password(discovery, api):
    component = check_role(discovery, api, "instance", 3, all_tenants=True, username="u", password="p", domain_name="d", project_name="shop")
    assert component.targets()[0]["__meta_openstack_instance_image"] == "debian"
    check_failures(api, component, only="marker=b")


def test_hypervisors_with_an_application_credential(discovery, api):
    check_role(discovery, api, "hypervisor", 1, application_credential_name="n", application_credential_secret="s", username="u", domain_id="d")


def test_credentials_from_the_environment(discovery, api):
    discovery.environment |= {"OS_AUTH_URL": f"{api.url}/v3/", "OS_USERID": "u", "OS_PASSWORD": "p", "OS_PROJECT_ID": "t"}
    check_role(discovery, api, "instance", 1, identity_endpoint="")


def test_load_balancers(discovery, api):
    """Prometheus 2 does not have this role."""
    discovery.environment |= {"OS_AUTH_URL": api.url, "OS_APPLICATION_CREDENTIAL_ID": "a", "OS_APPLICATION_CREDENTIAL_SECRET": "s"}
    component = discovery.component("openstack", 'role = "loadbalancer"\nregion = "one"')
    wait_for(component.targets, "Corten has targets")
    [target] = component.targets()
    assert (target["__address__"], target["__meta_openstack_loadbalancer_floating_ip"]) == ("10.0.0.1:81", "192.0.2.1")
