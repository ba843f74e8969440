"""Compares discovery.linode with Prometheus."""

import json

from e2e.discovery.comparison import check_failures, wait_for
from e2e.harness import Response

SPECS = {"disk": 81920, "memory": 4096, "vcpus": 2, "gpus": 1, "transfer": 4000}
INSTANCE = {"status": "running", "type": "g6-standard-2", "image": "linode/debian12", "hypervisor": "kvm", "region": "us-east"}
INSTANCE |= {"specs": SPECS, "backups": {"enabled": False}, "tags": [], "group": "", "ipv6": None}
LISTS = {
    "/v4/linode/instances": [
        INSTANCE | {"id": 1, "label": "a", "ipv4": ["192.168.0.1", "192.0.2.1", "192.0.2.9"], "ipv6": "2001:db8::1/128", "tags": ["x", "y"]},
        INSTANCE | {"id": 2, "label": "no-address", "ipv4": []},
        INSTANCE | {"id": 3, "label": "b", "ipv4": ["192.0.2.3"], "image": None, "group": "g", "backups": {"enabled": True}, "region": "eu-west"},
    ],
    "/v4/networking/ips": [
        {"address": "192.168.0.1", "public": False, "rdns": None, "region": "us-east"},
        {"address": "192.0.2.1", "public": True, "rdns": "a.test", "region": "us-east"},
        {"address": "192.0.2.9", "public": True, "rdns": "extra.test", "region": "us-east"},
        {"address": "2001:db8::1", "public": True, "rdns": "a6.test", "region": "us-east"},
        {"address": "192.0.2.3", "public": True, "rdns": "null", "region": "eu-west"},
    ],
    "/v4/networking/ipv6/ranges": [{"range": "2001:db8:1::", "prefix": 64, "route_target": "2001:db8::1", "region": "us-east"}],
    "/v4/account/events": [],
}


def linode(request):
    if request.headers["Authorization"] != "Bearer token":
        return Response(401, {"errors": [{"reason": "Invalid Token"}]})
    wanted = json.loads(request.headers.get("X-Filter", "{}"))
    items = [item for item in LISTS[request.path] if wanted.items() <= item.items()]
    page = int(request.query.get("page", "1"))
    return {"data": items[2 * page - 2 : 2 * page], "page": page, "pages": max(1, (len(items) + 1) // 2), "results": len(items)}


def test_instances(discovery):
    api = discovery.serve(linode, "api.linode.com")
    settings = {"authorization": {"credentials": "token"}, "tag_separator": ";", "refresh_interval": "1s"}
    component = discovery.compare("linode", settings | api.proxy_settings, 2, newer_labels=["__meta_linode_gpus", "__meta_linode_ipv6_ranges"])
    assert component.values("__meta_linode_gpus") == ["1", "1"]
    assert component.values("__meta_linode_ipv6_ranges") == [";2001:db8:1::/64;", ""]
    check_failures(api, component, only="page=2")


def test_region(discovery):
    api = discovery.serve(linode, "api.linode.com")
    discovery.environment |= api.proxy_variables
    component = discovery.component("linode", f'region = "eu-west"\nbearer_token = "token"\nproxy_url = "{api.url}"')
    wait_for(lambda: component.values("__address__") == ["192.0.2.3:80"], "only the region is discovered")
