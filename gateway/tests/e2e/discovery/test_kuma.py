"""Compares discovery.kuma with Prometheus."""

import json
import time

from e2e.discovery.comparison import check_failures, wait_for
from e2e.harness import Response

TYPE = "type.googleapis.com/kuma.observability.v1.MonitoringAssignment"
PROXIES = [
    {"name": "web-1", "scheme": "https", "address": "10.0.0.1:5670", "metricsPath": "/a", "labels": {"kuma.io/zone": "z", "team": "proxy"}},
    {"name": "web-2", "address": "10.0.0.2:5670", "metrics_path": "/b"},
]


def mads(request):
    body = json.loads(request.body)
    if request.path != "/v3/discovery:monitoringassignments" or body["type_url"] != TYPE or not body["node"]["id"]:
        return None
    if (body.get("version_info"), body.get("response_nonce")) == ("v1", "n1"):
        return Response(304)
    assignment = {"@type": TYPE, "mesh": "default", "service": "web", "labels": {"team": "service"}, "targets": PROXIES}
    return {"versionInfo": "v1", "nonce": "n1", "typeUrl": TYPE, "resources": [assignment]}


def emptied_after_long_poll(_):
    time.sleep(11)
    return {"versionInfo": "v2", "typeUrl": TYPE}


def test_assignments(discovery):
    api = discovery.serve(mads)
    component = discovery.compare("kuma", {"server": api.url, "refresh_interval": "1s"}, 2)
    check_failures(api, component)
    api.routes = emptied_after_long_poll
    wait_for(lambda: not component.targets(), "the targets are gone")
