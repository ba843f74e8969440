"""The `consul` exporter matches consul_exporter on a mock of a two-node cluster.

With CONSUL, the absolute path of a Consul binary, it uses a real server instead.
"""

import base64
import json
import os

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Response, Tool, free_port, http

UPSTREAM = Tool.go("go/consul_exporter", "github.com/prometheus/consul_exporter@v0.8.0", "./cmd/consul_exporter")
pytestmark = upstream_suite(UPSTREAM)

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|consul_exporter_build_info",
)


def check(node: str, name: str, status: str, service: str = "") -> dict[str, object]:
    """Returns a health check in the agent's format."""
    return {
        "Node": node,
        "CheckID": name,
        "Name": name.title(),
        "Status": status,
        "ServiceID": service,
        "ServiceName": service[:3],
    }


def instance(node: str, service: str, tags: list[str] | None, statuses: list[str]) -> dict[str, object]:
    """Returns a service instance on a node."""
    checks = [check(node, f"check-{number}", status, service) for number, status in enumerate(statuses)]
    return {"Node": {"Node": node}, "Service": {"ID": service, "Service": service[:3], "Tags": tags}, "Checks": checks}


def value(text: str) -> str:
    """Encodes a value of the KV store."""
    return base64.b64encode(text.encode()).decode()


MEMBERS = [{"Name": "one", "Status": 1, "Tags": {"dc": "here"}}, {"Name": "two", "Status": 4, "Tags": {"dc": "here"}}]
RESPONSES = {
    "/v1/status/peers": ["10.0.0.1:8300", "10.0.0.2:8300"],
    # The mock sends a string as it is.
    "/v1/status/leader": json.dumps("10.0.0.1:8300"),
    "/v1/catalog/nodes": [{"Node": "one"}, {"Node": "two"}],
    "/v1/agent/members": MEMBERS,
    "/v1/catalog/services": {"web": ["a", "b"], "db": [], "consul": []},
    "/v1/health/service/web": [
        instance("one", "web-1", ["a", "b", "a"], ["passing", "passing"]),
        instance("two", "web-2", None, ["passing", "warning"]),
    ],
    "/v1/health/service/db": [instance("one", "db1", [], [])],
    "/v1/health/service/consul": [],
    "/v1/health/state/any": [
        check("one", "serf", "passing"),
        check("two", "serf", "critical"),
        check("one", "http", "warning", "web-1"),
        check("two", "_node_maintenance", "maintenance", "web-2"),
    ],
    "/v1/kv/app": [
        {"Key": "app/limit", "Value": value("12.5")},
        {"Key": "app/name", "Value": value("text")},
        {"Key": "app/", "Value": None},
    ],
}


def start_consul(testbed, program):
    """Starts a single server with test data, and returns its URL."""
    ports = {name: free_port() for name in ("http", "server", "serf_lan", "serf_wan")}
    settings = {
        "ports": {"dns": -1, "grpc": -1, "grpc_tls": -1, **ports},
        "bind_addr": "127.0.0.1",
        "client_addr": "127.0.0.1",
        "data_dir": str(testbed.directory / "consul"),
        "server": True,
        "bootstrap": True,
        "disable_update_check": True,
        "services": [{"name": "web", "tags": ["a", "b"], "check": {"ttl": "1h", "status": "warning"}}, {"name": "db"}],
    }
    (testbed.directory / "consul.json").write_text(json.dumps(settings))
    url = f"http://127.0.0.1:{ports['http']}"
    services = f"{url}/v1/catalog/services?stale"
    testbed.process(program, "agent", "-config-file=consul.json", ready=lambda: "web" in http(services).json())
    for key, text in (("app/limit", "12.5"), ("app/name", "text")):
        http(f"{url}/v1/kv/{key}", text, method="PUT")
    return url


def test_consul_matches_upstream(testbed):
    if program := os.environ.get("CONSUL"):
        url = start_consul(testbed, program)
    else:
        url = testbed.backend(lambda request: RESPONSES.get(request.path, Response(404))).url
    ours = start_builtin(testbed, "consul", {"server": url, "kv_prefix": "app", "timeout": "10s"})
    theirs = start_upstream(testbed, UPSTREAM.path, f"--consul.server={url}", "--kv.prefix=app")
    assert assert_same(ours, theirs, KNOWN).value("consul_up") == 1
