"""Compares discovery.uyuni with Prometheus. Python's XML-RPC library decodes the requests and encodes the responses."""

import xmlrpc.client

from e2e.discovery.comparison import check_failures, wait_for
from e2e.harness import Response

PASSWORD = "<p&ß>"
ENDPOINT = {"endpoint_name": "node", "exporter_name": "node_exporter", "port": 9100, "tls_enabled": False}
RESULTS = {
    "system.listSystemGroupsForSystemsWithEntitlement": [
        {"id": 1, "system_groups": [{"id": 7, "name": "R&D"}, {"id": 8, "name": "web"}]},
        {"id": 2, "system_groups": []},
    ],
    "system.monitoring.listEndpoints": [
        ENDPOINT | {"system_id": 1},
        ENDPOINT | {"system_id": 1, "port": 9999, "path": "/proxy", "module": "apache", "tls_enabled": True},
        ENDPOINT | {"system_id": 2, "module": ""},
    ],
    "system.getNetworkForSystems": [{"system_id": 2, "hostname": "b"}, {"system_id": 1, "hostname": "a", "primary_fqdn": "a.test"}],
}


def uyuni(request, session="first"):
    if request.path != "/rpc/api":
        return None
    parameters, method = xmlrpc.client.loads(request.body)
    if method == "auth.login" and parameters[:2] == ("user", PASSWORD):
        result = (session,)
    elif parameters[0] == session and parameters[1] in ("monitoring_entitled", [1, 2], [2, 1]):
        result = (RESULTS[method],)
    else:
        result = xmlrpc.client.Fault(2950, "Could not find session")
    return Response(200, xmlrpc.client.dumps(result, methodresponse=True), {"Content-Type": "text/xml"})


def test_endpoints(discovery):
    api = discovery.serve(uyuni)
    component = discovery.compare("uyuni", {"server": api.url, "username": "user", "password": PASSWORD, "refresh_interval": "1s"}, 3)
    assert sum(b"auth.login" in request.body for request in api.requests) == 2, "each client logs in once"
    check_failures(api, component)
    api.routes = lambda request: uyuni(request, "second")
    wait_for(lambda: "Could not find session" in component.node.output() and not component.error(), "Corten has a new session")
