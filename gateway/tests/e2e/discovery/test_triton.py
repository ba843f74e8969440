"""Compares discovery.triton with Prometheus."""

import ssl
from pathlib import Path

from harness import DiscoveryTest
from mock_api import Request

CONTAINER = {"server_uuid": "s1", "vm_alias": "web", "vm_brand": "lx", "vm_image_uuid": "image"}


def container_monitor(request: Request) -> object:
    if request.path == "/v1/discover" and request.query == {"groups": "a b,c"}:
        return {"containers": [CONTAINER | {"vm_uuid": "v1", "groups": ["a b", "c"]}, CONTAINER | {"vm_uuid": "v2", "vm_alias": None}]}
    if request.path == "/v1/gz/discover":
        return {"cns": [{"server_uuid": "s1", "server_hostname": "headnode"}, {"server_uuid": "s2"}]}
    return None


class TritonTest(DiscoveryTest):
    def test_roles(self) -> None:
        api = self.serve(container_monitor)
        api.tls.verify_mode = ssl.CERT_REQUIRED
        api.tls.load_verify_locations(api.ca_file)
        directory = Path(api.ca_file).parent
        tls = {"ca_file": api.ca_file, "cert_file": f"{directory}/server.pem", "key_file": f"{directory}/server.key"}
        settings = {"account": "a", "dns_suffix": "cmon.test", "endpoint": "127.0.0.1", "port": api.server_port, "tls_config": tls}
        self.compare("triton", settings | {"role": "cn"}, 2)
        self.check_failures(api, self.compare("triton", settings | {"groups": ["a b", "c"], "refresh_interval": "1s"}, 2))
