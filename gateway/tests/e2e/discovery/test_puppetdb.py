"""Compares discovery.puppetdb with Prometheus."""

import json

from harness import DiscoveryTest
from mock_api import Request

QUERY = 'resources { type = "Class" }'
RESOURCE = {"resource": "49af", "type": "Class", "title": "Exporter", "exported": False, "file": None, "environment": "production"}
PARAMETERS = {"log-level": "info", "tls": True, "hosts": ["a", "b"], "labels": {"team": "web"}, "empty": "", "none": None}


def puppetdb(request: Request) -> object:
    if request.path != "/pdb/query/v4" or json.loads(request.body) != {"query": QUERY}:
        return None
    return [
        RESOURCE | {"certname": "a.test", "tags": ["class", "web"], "parameters": PARAMETERS},
        RESOURCE | {"certname": "b.test", "tags": [], "parameters": {}, "file": "/site.pp"},
    ]


class PuppetDbTest(DiscoveryTest):
    def test_resources(self) -> None:
        api = self.serve(puppetdb, "puppetdb.test")
        settings = {"url": "https://puppetdb.test", "query": QUERY, "include_parameters": True, "refresh_interval": "1s"}
        component = self.compare("puppetdb", settings | api.proxy_settings, 2)
        self.check_failures(api, component)
