"""Checks that a new node behind HAProxy in TCP mode gets its share of the OpenTelemetry SDK's requests in two minutes.

Usage: rebalance.py PATH_OF_CORTEN
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from measure import call, total, wait
from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import (
    OTLPSpanExporter as GrpcExporter,
)
from opentelemetry.exporter.otlp.proto.http.trace_exporter import (
    OTLPSpanExporter as HttpExporter,
)
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

PORTS = {"grpc": 4310, "http": 4320}
NODES = [1, 2, 3]
CLIENTS = 9
PROCESSES = contextlib.ExitStack()


def start(*command: str) -> None:
    PROCESSES.callback(PROCESSES.enter_context(subprocess.Popen(command)).kill)


def admin_port(node: int) -> int:
    return 12345 + 10 * node


def start_node(corten: str, node: int) -> None:
    config = 'logging { level = "error" }\notelcol.exporter.debug "out" { }\n'
    for protocol, port in PORTS.items():
        config += f"""otelcol.receiver.otlp "{protocol}" {{
            {protocol} {{ endpoint = "127.0.0.1:{port + node}" }}
            output {{ traces = [otelcol.exporter.debug.out.input] }}
        }}\n"""
    Path(f"{node}.alloy").write_text(config)
    address = f"127.0.0.1:{admin_port(node)}"
    start(
        corten, "run", f"{node}.alloy", f"--storage.path={node}", f"--server.http.listen-addr={address}",
        "--cluster.enabled", "--cluster.key-file=key", f"--cluster.node-name=node-{node}",
        f"--cluster.advertise-address={address}", f"--cluster.join-addresses=127.0.0.1:{admin_port(1)}",
    )
    wait(f"node {node} to start", lambda: call(admin_port(node), "/-/ready"), 60)


def start_balancer() -> None:
    lines = ["global", "maxconn 100", "defaults", "mode tcp", "balance roundrobin", "option redispatch 1"]
    lines += ["timeout connect 5s", "timeout client 1h", "timeout server 1h", "option httpchk GET /-/ready"]
    for protocol, port in PORTS.items():
        lines += [f"listen {protocol}", f"bind :{port}"]
        lines += [f"server {node} 127.0.0.1:{port + node} check port {PORTS['http'] + node}" for node in NODES]
    Path("haproxy.cfg").write_text("\n".join(lines) + "\n")
    start("haproxy", "-q", "-f", "haproxy.cfg")
    wait("HAProxy to start", lambda: call(PORTS["http"], "/-/ready"), 60)


def accepted(protocol: str) -> list[int]:
    labels = {"component": f"otelcol.receiver.otlp.{protocol}", "outcome": "accepted"}
    return [total(admin_port(node), "corten_ledger_items_total", **labels) for node in NODES]


def clients() -> TracerProvider:
    provider = TracerProvider(shutdown_on_exit=False)
    for client in range(CLIENTS):
        # gRPC channels to one address would share a connection.
        host = f"http://127.0.0.{client + 1}"
        for exporter in (GrpcExporter(f"{host}:{PORTS['grpc']}"), HttpExporter(f"{host}:{PORTS['http']}/v1/traces")):
            provider.add_span_processor(SimpleSpanProcessor(exporter))
    return provider


def send(provider: TracerProvider, seconds: float) -> int:
    """Sends a span per second from each client, and returns the number of spans per protocol."""
    end, spans = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        provider.get_tracer("rebalance").start_span("request").end()
        spans += CLIENTS
        time.sleep(1)
    return spans


def main() -> None:
    if sys.argv[-1] != "--in-namespace":
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, "-B", *sys.argv, "--in-namespace"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    corten, missed = os.path.abspath(sys.argv[1]), False
    os.environ["no_proxy"] = "127.0.0.0/8"
    with tempfile.TemporaryDirectory() as work, PROCESSES:
        os.chdir(work)
        Path("key").write_bytes(subprocess.check_output([corten, "cluster", "key"]))
        for node in NODES[:-1]:
            start_node(corten, node)
        start_balancer()
        provider = clients()
        sent = send(provider, 1)
        start_node(corten, NODES[-1])
        sent += send(provider, 110)
        before = {protocol: accepted(protocol)[-1] for protocol in PORTS}
        last = send(provider, 10)
        for protocol in PORTS:
            spans = accepted(protocol)
            share = (spans[-1] - before[protocol]) / last
            is_met = abs(share - 1 / len(NODES)) < 0.1 and sum(spans) == sent + last
            text = f"the third node gets {share:.0%} after 110 s, {sum(spans)} of {sent + last} spans accepted"
            print(f"{'met' if is_met else 'MISSED':7}{protocol}: {text}")
            missed |= not is_met
    sys.exit(missed)


if __name__ == "__main__":
    main()
