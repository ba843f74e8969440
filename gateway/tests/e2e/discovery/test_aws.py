"""Compares the ec2 and lightsail roles of discovery.aws with Prometheus 2, which lacks the other roles."""

import urllib.parse

from e2e.discovery.comparison import check_failures, wait_for

ZONES = "<R><availabilityZoneInfo><item><zoneName>a</zoneName><zoneId>az1</zoneId></item></availabilityZoneInfo></R>"
INSTANCES = """<R>{token}<reservationSet><item><ownerId>1</ownerId><instancesSet><item>
<instanceId>i-{number}</instanceId><imageId>ami</imageId><instanceType>t3.nano</instanceType><architecture>arm64</architecture>
<instanceState><name>running</name></instanceState><placement><availabilityZone>a</availabilityZone></placement>
<privateIpAddress>10.0.0.{number}</privateIpAddress><privateDnsName>private</privateDnsName>
<ipAddress>192.0.2.1</ipAddress><dnsName>public</dnsName><vpcId>v</vpcId><subnetId>s</subnetId>
<networkInterfaceSet><item><subnetId>s</subnetId></item></networkInterfaceSet>
<tagSet><item><key>a:b</key><value>c &amp; d</value></item></tagSet>
</item></instancesSet></item></reservationSet></R>"""
LIGHTSAIL_INSTANCE = {
    "name": "web",
    "blueprintId": "debian",
    "bundleId": "nano",
    "supportCode": "1/i",
    "privateIpAddress": "10.0.0.1",
    "publicIpAddress": "192.0.2.1",
    "ipv6Addresses": ["fd00::1"],
    "state": {"name": "running"},
    "location": {"availabilityZone": "a"},
    "tags": [{"key": "a-b", "value": "c"}, {"key": "alone"}],
}


def ec2(request):
    form = dict(urllib.parse.parse_qsl(request.body.decode()))
    if form["Action"] == "DescribeAvailabilityZones":
        return ZONES
    return INSTANCES.format(number=2, token="") if "NextToken" in form else INSTANCES.format(number=1, token="<nextToken>2</nextToken>")


def check_role(discovery, role, api, count):
    settings = {"endpoint": api.url, "region": "eu-west-1", "access_key": "a", "secret_key": "b", "refresh_interval": "1s"}
    expected = discovery.compare(role, settings, count).targets()
    component = discovery.component("aws", "\n".join(f'{name} = "{value}"' for name, value in (settings | {"role": role}).items()))
    wait_for(component.targets, "Corten has targets")
    assert component.targets() == expected
    return component


def test_ec2(discovery):
    api = discovery.serve(ec2)
    check_failures(api, check_role(discovery, "ec2", api, 2))


def test_lightsail(discovery):
    check_role(discovery, "lightsail", discovery.serve(lambda _: {"instances": [LIGHTSAIL_INSTANCE]}), 1)


def test_msk_paths_and_pages(discovery):
    arn = "arn:aws:kafka:eu-west-1:1:cluster/shop/a-1"
    cluster = {"clusterArn": arn, "clusterType": "PROVISIONED"}
    pages = {
        ("/api/v2/clusters", None): {"clusterInfoList": [cluster]},
        (f"/api/v2/clusters/{arn}", None): {"clusterInfo": cluster},
        (f"/v1/clusters/{arn}/nodes", None): {"nodeInfoList": [], "nextToken": "a+/="},
        (f"/v1/clusters/{arn}/nodes", "a+/="): {"nodeInfoList": [{"brokerNodeInfo": {"endpoints": ["broker"]}}]},
    }
    api = discovery.serve(lambda request: pages.get((request.path, request.query.get("nextToken"))))
    for clusters in "", f'clusters = ["{arn}"]':
        component = discovery.component("aws", f'role = "msk"\nendpoint = "{api.url}"\nregion = "r"\naccess_key = "a"\nsecret_key = "b"\n{clusters}')
        wait_for(component.targets, "Corten has targets")
        assert [target["__address__"] for target in component.targets()] == ["broker:80"]
