"""Compares discovery.puppetdb with Prometheus."""

import json

from e2e.discovery.comparison import check_failures

QUERY = 'resources { type = "Class" }'
RESOURCE = {"resource": "49af", "type": "Class", "title": "Exporter", "exported": False, "file": None, "environment": "production"}
PARAMETERS = {"log-level": "info", "tls": True, "hosts": ["a", "b"], "labels": {"team": "web"}, "empty": "", "none": None}


def puppetdb(request):
    if request.path != "/pdb/query/v4" or json.loads(request.body) != {"query": QUERY}:
        return None
    return [
        RESOURCE | {"certname": "a.test", "tags": ["class", "web"], "parameters": PARAMETERS},
        RESOURCE | {"certname": "b.test", "tags": [], "parameters": {}, "file": "/site.pp"},
    ]


def test_resources(discovery):
    api = discovery.serve(puppetdb, "puppetdb.test")
    settings = {"url": "https://puppetdb.test", "query": QUERY, "include_parameters": True, "refresh_interval": "1s"}
    component = discovery.compare("puppetdb", settings | api.proxy_settings, 2)
    check_failures(api, component)
