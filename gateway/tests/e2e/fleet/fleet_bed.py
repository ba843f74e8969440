"""Gateways with fleet.server, edges, a load balancer and a backend, all on loopback."""

import contextlib
import random
import re
import select
import socket
import socketserver
import threading
from functools import partial

from e2e.harness import REPOSITORY, Response, run, wait_until

wait_for = partial(wait_until, seconds=240, interval=0.5)

PERIOD = 10
POLL = 10
CERTIFICATES = REPOSITORY / "examples/edge/certificates.sh"

GATEWAY = """
local.file "stable" { filename = "stable.alloy" }
local.file "next" { filename = "next.alloy" }
otelcol.auth.basic "edges" {
    htpasswd { inline = "store:secret" }
}
fleet.server "edges" {
    http {
        listen_address = "127.0.0.1"
        listen_port = encoding.from_json(sys.env("FLEET_PORT"))
        auth = otelcol.auth.basic.edges.handler
        tls {
            cert_file = "tls/gateway.crt"
            key_file = "tls/gateway.key"
        }
    }
    group "stores" {
        tenants = ["store"]
        content = local.file.stable.content
        canary {
            content = local.file.next.content
            percent = 20
        }
    }
}
"""

EDGE = f"""
remotecfg {{
    url = sys.env("FLEET_URL")
    id = sys.env("NAME")
    poll_frequency = "{POLL}s"
    basic_auth {{
        username = "store"
        password = "secret"
    }}
    tls_config {{ ca_file = "tls/ca.crt" }}
    verify {{ period = "{PERIOD}s" }}
}}
"""


class ItemStore:
    """A handler that records the item IDs in uncompressed OTLP requests that have the right token."""

    def __init__(self):
        self.items, self.is_down = set(), False

    def __call__(self, request):
        status = 503 if self.is_down else 200 if request.headers["Authorization"] == "right" else 401
        if status == 200:
            self.items.update(re.findall(r"<item [\w -]+>", request.body.decode("latin-1")))
        return Response(status)


class Balancer(socketserver.ThreadingTCPServer):
    """Sends each connection to a random gateway that accepts it."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ports):
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.ports = ports

    def finish_request(self, request, _address):
        for port in random.sample(self.ports, len(self.ports)):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as upstream:
                while readable := select.select([request, upstream], [], [], 60)[0]:
                    if not (data := readable[0].recv(65536)):
                        break
                    (upstream if readable[0] is request else request).sendall(data)
                return


class FleetBed:
    """All nodes run in one directory, with the certificates and the configurations "stable" and "next"."""

    def __init__(self, testbed):
        self.testbed, self.directory = testbed, testbed.directory
        run(CERTIFICATES, "IP:127.0.0.1", cwd=self.directory)
        self.write("next", "")

    def write(self, name, text):
        (self.directory / "new").write_text(text)
        (self.directory / "new").replace(self.directory / f"{name}.alloy")

    def start_gateways(self, count):
        options = {"ports": ["fleet"], "cwd": self.directory}
        if count == 1:
            self.gateways = [self.testbed.node(GATEWAY, **options)]
        else:
            flags = {"cluster.insecure-gossip": True, "cluster.key-file": None}
            self.gateways = self.testbed.cluster(GATEWAY, count, flags=flags, **options).nodes
        balancer = self.testbed.enter_context(Balancer([node.ports["fleet"] for node in self.gateways]))
        threading.Thread(target=balancer.serve_forever, daemon=True).start()
        self.testbed.callback(balancer.shutdown)
        self.url = f"https://127.0.0.1:{balancer.server_address[1]}"

    def start_edge(self, name, **variables):
        variables |= {"NAME": name, "FLEET_URL": self.url}
        return self.testbed.node(EDGE, name=name, ports=["otlp"], environment=variables, cwd=self.directory)

    def edges(self):
        return self.gateways[0].request("/api/v0/fleet", timeout=60).json()[0]["edges"]

    def fleet(self, *arguments):
        server = f"--server={self.gateways[0].address}"
        return run(self.testbed.corten, "fleet", *arguments, server, cwd=self.directory, check=False)
