"""Replays the inputs of bugs that were reported against other implementations of the cloud components."""

import json
import urllib.parse

from e2e.discovery import (
    azure_api,
    google_api,
    test_azure,
    test_linode,
    test_openstack,
    test_ovhcloud,
)
from e2e.discovery.comparison import Component, expect, wait_for
from e2e.harness import Response

AWS_KEYS = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_REGION": "r"}


def aws_action(request):
    target = request.headers.get("X-Amz-Target", "").rpartition(".")[2]
    return target or dict(urllib.parse.parse_qsl(request.body.decode())).get("Action", request.path)


def instances(fields):
    return f"<R><reservationSet><item><instancesSet><item>{fields}</item></instancesSet></item></reservationSet></R>"


# The following numbers are issues and pull requests of prometheus/prometheus.
def aws(discovery, role, responses):
    api = discovery.serve(lambda request: responses.get(aws_action(request)))
    discovery.environment |= AWS_KEYS | {"AWS_ENDPOINT_URL": api.url}
    return discovery.discover("aws", {"role": role})


def azure(discovery, replaced):
    def handle(request):
        return replaced.get(request.path.rpartition("/")[2]) or test_azure.resource_manager(request)

    api = discovery.serve(azure_api.authenticated(handle), *azure_api.HOSTS)
    discovery.environment |= api.proxy_variables
    settings = {"subscription_id": "s", "tenant_id": "tenant", "client_id": "client", "client_secret": azure_api.SECRET}
    return discovery.discover("azure", settings | api.proxy_settings)


def scaleway(discovery, server):
    api = discovery.serve(lambda _: {"servers": [server], "ips": [{"address": "10.0.0.1/22", "resource": {"id": "n"}}]})
    return discovery.discover("scaleway", {"role": "instance", "api_url": api.url, "secret_key": "k", "project_id": "p", "access_key": "a"})


def test_16047_ec2_ipv6_only(discovery):
    addresses = "<ipv6AddressesSet><item><ipv6Address>fd00::1</ipv6Address></item></ipv6AddressesSet>"
    page = instances(f"<vpcId>v</vpcId><networkInterfaceSet><item>{addresses}</item></networkInterfaceSet>")
    expect(aws(discovery, "ec2", {"DescribeInstances": page}), "[fd00::1]:80")


def test_16047_also_applies_to_gce(discovery):
    page = {"items": [{"networkInterfaces": [{"ipv6Address": "fd00::1"}]}]}
    api = discovery.serve(google_api.authenticated(lambda _: page, "compute.readonly"), "compute.googleapis.com")
    discovery.environment |= google_api.variables(api)
    expect(discovery.discover("gce", {"project": "p", "zone": "z"}), "[fd00::1]:80")


def test_18713_docker_ipv6_only(discovery):
    container = {"Id": "c", "Names": ["/c"], "NetworkSettings": {"Networks": {"n": {"IPAddress": "", "GlobalIPv6Address": "fd00::1"}}}}
    responses = {"json": [container], "networks": []}
    api = discovery.serve(lambda request: responses.get(request.path.rpartition("/")[2], {"ApiVersion": "1.44"}))
    expect(discovery.discover("docker", {"host": api.url}), "[fd00::1]:80")


def test_19334_ovhcloud_ipv6_only(discovery, monkeypatch):
    monkeypatch.setitem(test_ovhcloud.PATHS, "/vps/b.test/ips", ["fd00::1"])
    discovery.environment |= discovery.serve(test_ovhcloud.ovh, "eu.api.ovh.com").proxy_variables
    settings = {"application_key": "key", "application_secret": "secret", "consumer_key": "consumer", "service": "vps"}
    expect(discovery.discover("ovhcloud", settings), "192.0.2.2", "[fd00::1]")


def test_18133_ec2_zone_without_id(discovery):
    zones = "<R><availabilityZoneInfo><item><zoneName>a</zoneName></item><item/></availabilityZoneInfo></R>"
    page = instances("<privateIpAddress>10.0.0.1</privateIpAddress><placement><availabilityZone>a</availabilityZone></placement>")
    expect(aws(discovery, "ec2", {"DescribeAvailabilityZones": zones, "DescribeInstances": page}), "10.0.0.1:80")


def test_19324_lightsail_without_optional_fields(discovery):
    expect(aws(discovery, "lightsail", {"GetInstances": {"instances": [{"privateIpAddress": "10.0.0.1"}]}}), "10.0.0.1:80")


def test_18845_rds_cluster_without_instances(discovery):
    results = {"DescribeDBClusters": "<DBClusters><DBCluster><Engine>e</Engine></DBCluster></DBClusters>", "DescribeDBInstances": "<DBInstances/>"}
    expect(aws(discovery, "rds", {name: f"<R><{name}Result>{body}</{name}Result></R>" for name, body in results.items()}))


def test_19184_msk_serverless_and_without_monitoring(discovery):
    clusters = {"clusterInfoList": [{"clusterType": "SERVERLESS"}, {"clusterType": "PROVISIONED", "clusterArn": "c", "provisioned": {}}]}
    nodes = {"nodeInfoList": [{"brokerNodeInfo": {"endpoints": ["b"]}}]}
    expect(aws(discovery, "msk", {"/api/v2/clusters": clusters, "/v1/clusters/c/nodes": nodes}), "b:80")


def test_10455_azure_deleted_interface(discovery):
    expect(azure(discovery, {"member": azure_api.error(404, "not found")}), "192.0.2.1:80")


def test_5570_azure_public_address_without_properties(discovery):
    addresses = {"properties": {"privateIPAddress": "10.0.0.1", "publicIPAddress": {"id": "p"}}}
    expect(azure(discovery, {"member": {"properties": {"primary": True, "ipConfigurations": [addresses]}}}), "10.0.0.1:80", "192.0.2.1:80")


def test_13245_azure_scale_set_interface(discovery):
    assert azure(discovery, {}).values("__meta_azure_machine_scale_set") == ["", "pool"]


def test_9387_azure_without_computer_name(discovery):
    machine = test_azure.machine(test_azure.COMPUTE, "web", "public")
    machine["properties"]["osProfile"] = {}
    expect(azure(discovery, {"virtualMachines": {"value": [machine]}, "virtualMachineScaleSets": {"value": []}}), "192.0.2.1:80")


def test_19438_ionos_without_items(discovery):
    api = discovery.serve(lambda _: {"id": "dc/servers", "type": "collection"}, "api.ionos.com")
    expect(discovery.discover("ionos", api.proxy_settings | {"datacenter_id": "dc", "bearer_token": "t"}))


def test_14141_linode_more_than_500(discovery, monkeypatch):
    many = [test_linode.INSTANCE | {"id": number, "ipv4": ["192.0.2.1"]} for number in range(501)]
    monkeypatch.setitem(test_linode.LISTS, "/v4/linode/instances", many)
    api = discovery.serve(test_linode.linode, "api.linode.com")
    expect(discovery.discover("linode", api.proxy_settings | {"bearer_token": "token"}), *["192.0.2.1:80"] * 501)


def test_14228_scaleway_public_ipv6(discovery):
    component = scaleway(discovery, {"public_ip": {"address": "fd00::1", "family": "inet6"}})
    assert component.values("__meta_scaleway_instance_public_ipv4") == [""]


def test_18772_scaleway_private_network_only(discovery):
    expect(scaleway(discovery, {"private_ip": None, "public_ip": None, "private_nics": [{"id": "n"}]}), "10.0.0.1:80")


def test_3057_openstack_instance_without_address(discovery):
    settings = {"role": "instance", "region": "one", "userid": "u", "password": "p"}
    expect(discovery.discover("openstack", settings | {"identity_endpoint": discovery.serve(test_openstack.openstack).url}), "10.0.0.1:80")


# The following numbers are issues and pull requests of prometheus-community/stackdriver_exporter.
def scrape(discovery, *label_sets):
    point = {"interval": {"endTime": "1970-01-01T00:00:01Z"}, "value": {"int64Value": "5"}}
    series = [{"metric": {"labels": labels}, "resource": {"type": "vm", "labels": {"zone": "z"}}, "points": [point]} for labels in label_sets]
    page = {"metricDescriptors": [{"type": "m", "metricKind": "DELTA", "unit": "1"}], "timeSeries": series}
    api = discovery.serve(google_api.authenticated(lambda _: page, "monitoring.read"), "monitoring.googleapis.com")
    discovery.environment |= google_api.variables(api)
    node = discovery.node('prometheus.exporter.gcp "t" {\nproject_ids = ["p"]\nmetrics_prefixes = ["m"]\n}')
    lines = node.request("/api/v0/component/prometheus.exporter.gcp.t/metrics", timeout=60).text.splitlines()
    return [line.removeprefix("stackdriver_vm_m") for line in lines if line.startswith("stackdriver_vm_m")]


def test_85_duplicate_label_names(discovery):
    assert scrape(discovery, {"zone": "own", "unit": "u"}) == ['{unit="1",zone="own"} 5 1000']


def test_21_inconsistent_label_names(discovery):
    assert scrape(discovery, {"a": "b"}, {}) == ['{a="b",unit="1",zone="z"} 5 1000', '{unit="1",zone="z"} 5 1000']


def test_433_duplicate_series(discovery):
    assert scrape(discovery, {}, {}) == ['{unit="1",zone="z"} 5 1000']


# The following numbers are issues of open-telemetry/opentelemetry-collector-contrib.
def polls_twice(discovery, groups, page_size):
    polled = []

    def handle(request):
        if aws_action(request) == "GetCallerIdentity":
            return "<R><GetCallerIdentityResult><Account>1</Account></GetCallerIdentityResult></R>"
        body = json.loads(request.body)
        if aws_action(request) == "FilterLogEvents":
            polled.append(body["logGroupName"])
            return Response(400, {"__type": "ResourceNotFoundException"}) if body["logGroupName"] == "deleted" else {"events": []}
        if body.get("limit", 0) > 50:
            return Response(400, {"__type": "InvalidParameterException"})
        end = int(body.get("nextToken", "0")) + page_size
        return {"logGroups": [{"logGroupName": name} for name in groups[end - page_size : end]], "nextToken": str(end) if groups[end:] else None}

    logs = 'logs {\npoll_interval = "1s"\ngroups {\nautodiscover { limit = 100 }\n}\n}'
    config = f'otelcol.receiver.awscloudwatch "t" {{\nregion = "r"\n{logs}\noutput {{ }}\n}}'
    discovery.environment |= AWS_KEYS | {"AWS_ENDPOINT_URL": discovery.serve(handle).url}
    node = discovery.node(config, {"stability.level": "experimental"})
    wait_for(lambda: all(polled.count(name) > 1 for name in groups), "each group is polled twice")
    assert Component(node, "otelcol.receiver.awscloudwatch.t").error() == ""


def test_38940_deleted_group(discovery):
    polls_twice(discovery, ["deleted", "kept"], 50)


def test_32053_pages_of_groups(discovery):
    polls_twice(discovery, ["a", "b", "c"], 1)


def test_18293_more_than_50_groups(discovery):
    polls_twice(discovery, [str(number) for number in range(60)], 50)
