"""Compares consul_exporter with Corten on the same Consul agent.

Usage: PYTHONPATH=gateway/tests/e2e consul.py CORTEN EXPORTER [SERVER]

The arguments are the paths of corten, consul_exporter and consul, which this script starts. Without SERVER, a mock
simulates a two-node cluster. Exits with 0 if all differences are known.
"""

import base64
import json
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from expositions import free_port, tell, wait_for
from program import compare, corten, original, started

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

ANSWERS = {
    "/v1/status/peers": ["10.0.0.1:8300", "10.0.0.2:8300"],
    "/v1/status/leader": "10.0.0.1:8300",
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


class Agent(BaseHTTPRequestHandler):
    """A mock Consul agent."""

    def do_GET(self) -> None:  # noqa: N802
        """Responds from the table."""
        answer = ANSWERS.get(self.path.split("?")[0])
        body = json.dumps(answer).encode()
        self.send_response(404 if answer is None else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Disables request logging."""


@contextmanager
def cluster(program: str, folder: str) -> Iterator[str]:
    """Starts a single Consul server and registers test data."""
    ports = {name: free_port() for name in ("http", "server", "serf_lan", "serf_wan")}
    settings = {
        "ports": {"dns": -1, "grpc": -1, "grpc_tls": -1, **ports},
        "bind_addr": "127.0.0.1",
        "client_addr": "127.0.0.1",
        "data_dir": folder,
        "server": True,
        "bootstrap": True,
        "disable_update_check": True,
        "services": [{"name": "web", "tags": ["a", "b"], "check": {"ttl": "1h", "status": "warning"}}, {"name": "db"}],
    }
    Path(folder, "consul.json").write_text(json.dumps(settings))
    with started(program, "agent", f"-config-file={folder}/consul.json"):
        url = f"http://127.0.0.1:{ports['http']}"
        while True:
            wait_for(url)
            with urllib.request.urlopen(f"{url}/v1/catalog/services?stale", timeout=10) as answer:
                if "web" in json.load(answer):
                    break
        for key, text in (("app/limit", b"12.5"), ("app/name", b"text")):
            urllib.request.urlopen(urllib.request.Request(f"{url}/v1/kv/{key}", text, method="PUT"), timeout=10).close()
        yield url


def main(program: str, exporter: str, server: str = "") -> int:
    """Runs the comparison and prints the differences."""
    agent = ThreadingHTTPServer(("127.0.0.1", 0), Agent)
    Thread(target=agent.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{agent.server_port}"
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        if server:
            url = stack.enter_context(cluster(server, folder))
        ours = stack.enter_context(corten(program, "consul", {"server": url, "kv_prefix": "app", "timeout": "10s"}))
        theirs = stack.enter_context(original(exporter, f"--consul.server={url}", "--kv.prefix=app"))
        found, there = compare(ours, theirs)
    agent.shutdown()
    assert there.values["consul_up", frozenset()] == 1, "the original did not like an answer"
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
