"""Tests the tenancy block against oidc-provider, and in a cluster with a frozen node."""

import signal
import time
from functools import partial
from pathlib import Path

import pytest

from e2e.harness import Tool, free_port, http, wait_until

wait_for = partial(wait_until, seconds=90, interval=0.5)

OIDC_PROVIDER = Tool.npm("oidc", "oidc-provider@9.16.1")
OPTIONS = {"flags": {"stability.level": "experimental"}, "ports": ["otlp"]}
PIPELINE = """
otelcol.receiver.otlp "in" {
    http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
    output { logs = [otelcol.exporter.debug.out.input] }
}
otelcol.exporter.debug "out" { }
"""
ITEMS = 50
LIMIT = 500


def send(port, headers):
    records = [{"timeUnixNano": str(time.time_ns())}] * ITEMS
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}
    response = http(f"http://127.0.0.1:{port}/v1/logs", json=body, headers=headers, check=False, timeout=20)
    return response.status_code, response.text


def accepted_rate(ports, seconds):
    """Offers each node several times the limit, and returns the total rate that they accept."""
    start, accepted = time.monotonic(), 0
    while time.monotonic() < start + seconds:
        accepted += sum(ITEMS for port in ports if send(port, {"X-Scope-OrgID": "a"})[0] == 200)
        time.sleep(0.02)
    return accepted / (time.monotonic() - start)


@pytest.mark.needs(OIDC_PROVIDER)
def test_oidc_issuer(testbed):
    issuer_port = free_port()
    url = f"http://127.0.0.1:{issuer_port}"

    def start_issuer(algorithm):
        command = "node", Path(__file__).with_name("issuer.cjs"), issuer_port, algorithm
        variables = {"NODE_PATH": OIDC_PROVIDER.path / "node_modules"}
        return testbed.process(*command, name="issuer", ready=issuer_port, environment=variables)

    def token(client, audience="urn:telemetry"):
        form = {"grant_type": "client_credentials", "resource": audience}
        response = http(f"{url}/token", form, auth=(client, "secret"), timeout=20)
        assert response.status_code == 200
        return response.json()["access_token"]

    def expect(jwt, status, text=""):
        response = send(port, {"Authorization": f"Bearer {jwt}"})
        assert response[0] == status and text in response[1], response

    issuer = start_issuer("RS256")
    block = f'issuer = "{url}"\naudience = "urn:telemetry"\nclaim = "team"\nclock_skew = "0s"'
    node = testbed.node(f"tenancy {{ from.jwt {{ {block} }} }}{PIPELINE}", **OPTIONS)
    port = node.ports["otlp"]
    valid, expiring = token("checkout"), token("short-lived")
    expect(valid, 200)
    expect(token("no-team"), 401, "has no claim")
    expect(token("checkout", "urn:other"), 401, "audience")
    expect(valid.rsplit(".", 1)[0] + "." + expiring.rsplit(".", 1)[1], 401, "signature")
    wait_for(lambda: "has expired" in send(port, {"Authorization": f"Bearer {expiring}"})[1], "the token has expired")
    for algorithm in "PS256", "ES256", "EdDSA":
        old = token("checkout")
        issuer.kill()
        expect(old, 200)
        issuer = start_issuer(algorithm)
        expect(token("checkout"), 200)
        expect(old, 401, "signature")
    assert node.request("/api/v0/tenants").json()["tenants"]["checkout"]["logs"]["items"] == 7 * ITEMS


def test_cluster_limit_with_frozen_node(testbed):
    nodes = testbed.cluster(f"tenancy {{ limits {{ items_per_second = {LIMIT} }} }}{PIPELINE}", **OPTIONS)
    ports = [node.ports["otlp"] for node in nodes]
    wait_for(lambda: len(nodes[0].request("/api/v0/web/peers").json()) == 3, "the API lists three members")

    def expect_limit(active, settling_seconds):
        accepted_rate(active, settling_seconds)
        assert accepted_rate(active, 5) == pytest.approx(LIMIT, abs=LIMIT / 10)

    expect_limit(ports[1:], 6)
    nodes[2].send_signal(signal.SIGSTOP)
    assert len(nodes[0].request("/api/v0/tenants", timeout=60).json()["unreachable_nodes"]) == 1
    # The frozen node keeps its share until gossip declares it dead.
    expect_limit(ports[1:2], 10)
    nodes[2].send_signal(signal.SIGCONT)
    expect_limit(ports[1:], 10)
