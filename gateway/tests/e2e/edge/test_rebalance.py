"""Within two minutes, a new node behind HAProxy in TCP mode gets its share of the SDK's gRPC and HTTP clients."""

import time

import pytest
from opentelemetry.exporter.otlp.proto.grpc import trace_exporter as grpc_exporter
from opentelemetry.exporter.otlp.proto.http import trace_exporter as http_exporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

pytestmark = [
    pytest.mark.suite("rebalance", part="edge"),
    pytest.mark.needs("haproxy"),
    pytest.mark.optimised,
    pytest.mark.namespaces("net"),
]

BALANCER_PORTS = {"grpc": 4310, "http": 4320}
CLIENTS = 9
CONFIG = 'logging { level = "error" }\notelcol.exporter.debug "out" { }\n' + "".join(
    f"""otelcol.receiver.otlp "{protocol}" {{
        {protocol} {{ endpoint = "127.0.0.1:" + sys.env("{protocol.upper()}_PORT") }}
        output {{ traces = [otelcol.exporter.debug.out.input] }}
    }}\n"""
    for protocol in BALANCER_PORTS
)


def start_balancer(testbed, cluster):
    lines = ["global", "maxconn 100", "defaults", "mode tcp", "balance roundrobin", "option redispatch 1"]
    lines += ["timeout connect 5s", "timeout client 1h", "timeout server 1h", "option httpchk GET /-/ready"]
    for protocol, port in BALANCER_PORTS.items():
        lines += [f"listen {protocol}", f"bind :{port}"]
        for node in cluster:
            lines.append(f"server {node.name} 127.0.0.1:{node.ports[protocol]} check port {node.ports['http']}")
    (testbed.directory / "haproxy.cfg").write_text("\n".join(lines) + "\n")
    testbed.process("haproxy", "-q", "-f", "haproxy.cfg", ready=f"http://127.0.0.1:{BALANCER_PORTS['http']}/-/ready")


def accepted(source, protocol):
    return source.metric("corten_ledger_items_total", component=f"otelcol.receiver.otlp.{protocol}", outcome="accepted")


def create_clients():
    provider = TracerProvider(shutdown_on_exit=False)
    for client in range(CLIENTS):
        # gRPC channels to one address would share a connection.
        host = f"http://127.0.0.{client + 1}"
        for exporter in (
            grpc_exporter.OTLPSpanExporter(f"{host}:{BALANCER_PORTS['grpc']}"),
            http_exporter.OTLPSpanExporter(f"{host}:{BALANCER_PORTS['http']}/v1/traces"),
        ):
            provider.add_span_processor(SimpleSpanProcessor(exporter))
    return provider


def send(provider, seconds):
    """Sends a span per second from each client, and returns the number of spans per protocol."""
    end, spans = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        provider.get_tracer("rebalance").start_span("request").end()
        spans += CLIENTS
        time.sleep(1)
    return spans


def test_new_node_gets_its_share_of_clients(testbed, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.0/8")
    cluster = testbed.cluster(CONFIG, ports=BALANCER_PORTS, start=False)
    *old_nodes, new_node = cluster
    for node in old_nodes:
        node.start()
    start_balancer(testbed, cluster)
    provider = create_clients()
    sent = send(provider, 1)
    new_node.start()
    sent += send(provider, 110)
    before = {protocol: accepted(new_node, protocol) for protocol in BALANCER_PORTS}
    last = send(provider, 10)

    for protocol in BALANCER_PORTS:
        share = (accepted(new_node, protocol) - before[protocol]) / last
        print(f"{protocol}: the third node gets {share:.0%} after 110 s")
        assert abs(share - 1 / 3) < 0.1
        assert sum(accepted(node, protocol) for node in cluster) == sent + last
