"""Tests the tenancy block against oidc-provider, and in a cluster with a frozen node."""

import base64
import json
import os
import signal
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

from processes import ProcessTest, free_port, get

PIPELINE = """
otelcol.receiver.otlp "in" {
    http { endpoint = "127.0.0.1:" + sys.env("PORT") }
    output { logs = [otelcol.exporter.debug.out.input] }
}
otelcol.exporter.debug "out" { }
"""
ITEMS = 50
LIMIT = 500


def post(url: str, body: str, headers: dict[str, str]) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body.encode(), headers), timeout=20) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def send(port: int, headers: dict[str, str]) -> tuple[int, str]:
    records = [{"timeUnixNano": str(time.time_ns())}] * ITEMS
    body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})
    return post(f"http://127.0.0.1:{port}/v1/logs", body, headers | {"Content-Type": "application/json"})


def accepted_rate(ports: list[int], seconds: float) -> float:
    """Offers each node several times the limit, and returns the total rate that they accept."""
    start, accepted = time.monotonic(), 0
    while time.monotonic() < start + seconds:
        accepted += sum(ITEMS for port in ports if send(port, {"X-Scope-OrgID": "a"})[0] == 200)
        time.sleep(0.02)
    return accepted / (time.monotonic() - start)


class TenancyTest(ProcessTest):
    def test_oidc_issuer(self) -> None:
        port, issuer_port = free_port(), free_port()
        url = f"http://127.0.0.1:{issuer_port}"

        def start_issuer(algorithm: str) -> subprocess.Popen[bytes]:
            script = str(Path(__file__).with_name("issuer.cjs"))
            return self.start(issuer_port, "node", script, str(issuer_port), algorithm, NODE_PATH=os.environ["NODE_PATH"])

        def token(client: str, audience: str = "urn:telemetry") -> str:
            login = {"Authorization": "Basic " + base64.b64encode(f"{client}:secret".encode()).decode()}
            status, body = post(f"{url}/token", f"grant_type=client_credentials&resource={audience}", login)
            self.assertEqual(status, 200, body)
            return json.loads(body)["access_token"]

        def expect(jwt: str, status: int, text: str = "") -> None:
            response = send(port, {"Authorization": f"Bearer {jwt}"})
            self.assertTrue(response[0] == status and text in response[1], response)

        issuer = start_issuer("RS256")
        block = f'issuer = "{url}"\naudience = "urn:telemetry"\nclaim = "team"\nclock_skew = "0s"'
        admin = self.corten(f"tenancy {{ from.jwt {{ {block} }} }}{PIPELINE}", "--stability.level=experimental", PORT=str(port))
        self.wait_until(lambda: get(f"{admin}/-/ready"))
        valid, expiring = token("checkout"), token("short-lived")
        expect(valid, 200)
        expect(token("no-team"), 401, "has no claim")
        expect(token("checkout", "urn:other"), 401, "audience")
        expect(valid.rsplit(".", 1)[0] + "." + expiring.rsplit(".", 1)[1], 401, "signature")
        self.wait_until(lambda: "has expired" in send(port, {"Authorization": f"Bearer {expiring}"})[1], "expiry")
        for algorithm in "PS256", "ES256", "EdDSA":
            old = token("checkout")
            issuer.kill()
            issuer.wait()
            expect(old, 200)
            issuer = start_issuer(algorithm)
            expect(token("checkout"), 200)
            expect(old, 401, "signature")
        self.assertEqual(json.loads(get(f"{admin}/api/v0/tenants"))["tenants"]["checkout"]["logs"]["items"], 7 * ITEMS)

    def test_cluster_limit_with_frozen_node(self) -> None:
        corten = os.environ["CORTEN"]
        (self.directory / "key").write_bytes(subprocess.check_output([corten, "cluster", "key"]))
        (self.directory / "config.alloy").write_text(f"tenancy {{ limits {{ items_per_second = {LIMIT} }} }}{PIPELINE}")
        ports, admins, gossip = ([free_port() for _ in range(3)] for _ in range(3))
        nodes = []
        for port, admin, own in zip(ports, admins, gossip, strict=True):
            flags = [
                "--stability.level=experimental",
                f"--storage.path={port}",
                f"--server.http.listen-addr=127.0.0.1:{admin}",
                "--cluster.enabled",
                "--cluster.key-file=key",
                f"--cluster.node-name={port}",
                f"--cluster.listen-addr=127.0.0.1:{own}",
                f"--cluster.peer-listen-addr=127.0.0.1:{free_port()}",
                f"--cluster.join-addresses=127.0.0.1:{gossip[0]}",
            ]
            nodes.append(self.start(port, corten, "run", "config.alloy", *flags, PORT=str(port)))
        api = f"http://127.0.0.1:{admins[0]}/api/v0"
        self.wait_until(lambda: len(json.loads(get(f"{api}/web/peers"))) == 3, "three members")

        def expect_limit(active: list[int], settling_seconds: float) -> None:
            accepted_rate(active, settling_seconds)
            self.assertAlmostEqual(accepted_rate(active, 5), LIMIT, delta=LIMIT / 10)

        expect_limit(ports[1:], 6)
        nodes[2].send_signal(signal.SIGSTOP)
        self.assertEqual(len(json.loads(get(f"{api}/tenants"))["unreachable_nodes"]), 1)
        # The frozen node keeps its share until gossip declares it dead.
        expect_limit(ports[1:2], 10)
        nodes[2].send_signal(signal.SIGCONT)
        expect_limit(ports[1:], 10)
