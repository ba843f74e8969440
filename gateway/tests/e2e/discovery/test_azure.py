"""Compares discovery.azure with Prometheus."""


import pytest

from e2e.discovery import azure_api
from e2e.discovery.comparison import FAILURES, check_failures, wait_for

# Prometheus 2.42 converts the group to lowercase. Current versions keep its case, as Corten does.
GROUP = "/subscriptions/s/resourceGroups/web(1)"
COMPUTE = f"{GROUP}/providers/Microsoft.Compute"
SCALE_SET = f"{COMPUTE}/virtualMachineScaleSets/pool"
PUBLIC = {"publicIPAddress": {"properties": {"ipAddress": "203.0.113.1"}}}
INTERFACES = {
    "secondary": {"primary": False, "ipConfigurations": [{"properties": {"privateIPAddress": "192.0.2.9"}}]},
    "public": {"primary": True, "ipConfigurations": [{"properties": {"privateIPAddress": "192.0.2.1"} | PUBLIC}]},
    "member": {"primary": True, "ipConfigurations": [{"properties": {"privateIPAddress": "2001:db8::2"}}]},
    "deallocated": {"ipConfigurations": [{"properties": {"privateIPAddress": "192.0.2.3"}}]},
}


def machine(parent, name, *interfaces):
    path = f"{parent}/virtualMachines/{name}"
    network = path if parent == SCALE_SET else f"{GROUP}/providers/Microsoft.Network"
    properties = {
        "hardwareProfile": {"vmSize": "Standard_B1s"},
        "osProfile": {"computerName": f"host-{name}"},
        "storageProfile": {"osDisk": {"osType": "Linux"}},
        "networkProfile": {"networkInterfaces": [{"id": f"{network}/networkInterfaces/{interface}"} for interface in interfaces]},
    }
    return {"id": path, "name": name, "type": "virtualMachines", "location": "westeurope", "tags": {"Cost-Unit": "7"}, "properties": properties}


def resource_manager(request):
    parent, name = request.path.rsplit("/", 1)
    if parent.endswith("/networkInterfaces") and name in INTERFACES:
        return {"id": request.path, "properties": INTERFACES[name]}
    if parent == SCALE_SET:
        return azure_api.page(request, [machine(SCALE_SET, "0", "member")])
    if name == "virtualMachineScaleSets":
        return azure_api.page(request, [{"id": SCALE_SET, "name": "pool"}])
    if name == "virtualMachines":
        machines = [machine(COMPUTE, "off", "deallocated"), machine(COMPUTE, "web", "secondary", "public"), machine(COMPUTE, "gone", "deleted")]
        return azure_api.page(request, machines)
    return azure_api.error(404, "not found")


@pytest.fixture
def api(discovery):
    api = discovery.serve(azure_api.authenticated(resource_manager), *azure_api.HOSTS)
    discovery.environment |= api.proxy_variables | {"IDENTITY_ENDPOINT": f"{api.url}/identity", "IDENTITY_HEADER": azure_api.SECRET}
    return api


def test_machines_and_scale_sets(discovery, api):
    settings = {"subscription_id": "s", "tenant_id": "tenant", "client_id": "client", "client_secret": azure_api.SECRET, "refresh_interval": "1s"}
    component = discovery.compare("azure", settings | api.proxy_settings, 2)
    api.requests.clear()
    check_failures(api, component, [*FAILURES, (azure_api.error(429, "quota exceeded", 600), "quota exceeded")], only="$skiptoken=2")
    names = [request.path.rsplit("/", 1)[1] for request in api.requests]
    assert names.count("public") < names.count("deallocated"), "active interfaces are cached"
    assert "token" not in names


def test_other_identities_in_a_resource_group(discovery, api):
    (discovery.directory / "token").write_text(azure_api.SECRET + "\n")
    discovery.environment |= {"AZURE_TENANT_ID": "tenant", "AZURE_CLIENT_ID": "client", "AZURE_FEDERATED_TOKEN_FILE": "token"}
    arguments = 'subscription_id = "s"\nresource_group = "web(1)"\nproxy_from_environment = true\n'
    for block in "workload_identity {}", "sdk_auth {}", 'managed_identity { client_id = "client" }':
        wait_for(discovery.component("azure", arguments + block).targets, block)
    assert all(request.path.startswith(GROUP) for request in api.requests if request.headers["Host"] == azure_api.HOSTS[0])
    denied = discovery.component("azure", arguments + 'managed_identity { client_id = "other" }')
    wait_for(lambda: "AADSTS7000215" in denied.error(), "the denial is reported")
