"""Compares discovery.uyuni with Prometheus. Python's XML-RPC library decodes the requests and encodes the responses."""

import xmlrpc.client

from harness import DiscoveryTest
from mock_api import Request, Response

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


def uyuni(request: Request, session: str = "first") -> object:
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


class UyuniTest(DiscoveryTest):
    def test_endpoints(self) -> None:
        api = self.serve(uyuni)
        component = self.compare("uyuni", {"server": api.url, "username": "user", "password": PASSWORD, "refresh_interval": "1s"}, 3)
        self.assertEqual(sum(b"auth.login" in request.body for request in api.requests), 2, "each client logs in once")
        self.check_failures(api, component)
        api.handler = lambda request: uyuni(request, "second")
        self.wait_until(lambda: "Could not find session" in self.log.read_text() and not component.error(), "a new session")
