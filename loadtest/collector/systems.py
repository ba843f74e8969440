"""Configures Corten, the Collector and vmagent with the same pipeline."""

import contextlib
import json
import random
import socket
from pathlib import Path
from typing import NamedTuple

from workloads import Workload

# Below the ephemeral range, from which the kernel could assign a port to another socket before its server starts.
UNASSIGNED_PORTS = iter(random.SystemRandom().sample(range(10000, 14000), 4000))
# Relative to the working directory of a run.
STORAGE = "storage"


class System(NamedTuple):
    kind: str
    binary: str
    gzip_level: int | None = None


def find_free_port() -> int:
    """Returns an unused port that no earlier call has returned."""
    for port in UNASSIGNED_PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise SystemExit("no port from 10000 to 13999 is left; run fewer workloads or rounds")


def configure_filelog(directory: str, *operators: object) -> dict[str, object]:
    return {
        "include": [f"{directory}/pods/*/*/*.log"],
        "start_at": "beginning",
        "include_file_path": True,
        "operators": [{"type": "container"}, *operators],
    }


def build_collector_configuration(workload: Workload, directory: str, port: int, backend: str, gzip_level: int | None) -> str:
    protocol = "grpc" if workload.source == "sdk" else "http"
    receivers: dict[str, object] = {"otlp": {"protocols": {protocol: {"endpoint": f"127.0.0.1:{port}"}}}}
    if workload.source == "file":
        receivers["filelog"] = configure_filelog(directory)

    exporter: dict[str, object] = {"endpoint": backend}
    if gzip_level is not None:
        exporter |= {"compression": "gzip", "compression_params": {"level": gzip_level}}

    processors = {**workload.processors, "batch": {}} if workload.has_batch else workload.processors
    components: dict[str, object] = {"receivers": receivers, "processors": processors, "exporters": {workload.exporter: exporter}}
    pipelines: dict[str, object] = {workload.signal: {"receivers": list(receivers), "processors": list(processors), "exporters": [workload.exporter]}}
    if workload.has_span_metrics:
        # The number of flushes depends on the duration of the run, so they do not count as delivered.
        exporter["metrics_endpoint"] = f"{backend}/discard"
        components["connectors"] = {"spanmetrics": {"dimensions": [{"name": "http.route"}], "metrics_flush_interval": "60s"}}
        pipelines["traces/unsampled"] = {"receivers": ["otlp"], "exporters": ["spanmetrics"]}
        pipelines["metrics"] = {"receivers": ["spanmetrics"], "exporters": [workload.exporter]}

    telemetry = {"metrics": {"level": "none"}, "logs": {"level": "error"}}
    return json.dumps({**components, "service": {"pipelines": pipelines, "telemetry": telemetry}})


def format_block(header: str, *lines: str, **attributes: object) -> str:
    return "\n".join([f"{header} {{", *lines, *(f"{name} = {json.dumps(value)}" for name, value in attributes.items()), "}\n"])


def build_relay_configuration(workload: Workload, port: int, backend: str) -> str:
    text = format_block('prometheus.remote_write "bench"', format_block("endpoint", url=f"{backend}/api/v1/write"))
    forward = "forward_to = [prometheus.remote_write.bench.receiver]"
    if workload.relabel_rules:
        text += format_block('prometheus.relabel "bench"', forward, *(format_block("rule", **rule) for rule in workload.relabel_rules))
        forward = "forward_to = [prometheus.relabel.bench.receiver]"
    if workload.source == "influx":
        output = format_block("output", "metrics = [otelcol.exporter.prometheus.bench.input]")
        # vmagent adds no target_info, and both must deliver the same samples.
        text += format_block('otelcol.exporter.prometheus "bench"', forward, include_target_info=False)
        return text + format_block('otelcol.receiver.influxdb "bench"', output, endpoint=f"127.0.0.1:{port}")
    return text + format_block('prometheus.receive_http "bench"', forward, format_block("http", listen_address="127.0.0.1", listen_port=port))


def build_run_command(binary: str, file: Path, admin_port: int) -> list[str]:
    return [binary, "run", str(file), f"--storage.path={STORAGE}", "--stability.level=experimental", f"--server.http.listen-addr=127.0.0.1:{admin_port}"]


def prepare_command(system: System, workload: Workload, directory: str, port: int, backend: str) -> list[str]:
    """Writes the configuration, and returns the command that receives on `port` and sends to the URL `backend`."""
    file = Path(directory, "configuration")
    if system.kind == "vmagent":
        file.write_text(json.dumps(workload.relabel_rules))
        relabel = [f"-remoteWrite.relabelConfig={file}"] if workload.relabel_rules else []
        return [system.binary, f"-httpListenAddr=127.0.0.1:{port}", f"-remoteWrite.url={backend}/api/v1/write", "-remoteWrite.forcePromProto", *relabel]

    run = build_run_command(system.binary, file, find_free_port())
    if workload.peer == "vmagent":
        file.write_text(build_relay_configuration(workload, port, backend))
        return run

    file.write_text(build_collector_configuration(workload, directory, port, backend, system.gzip_level))
    return [*run, "--config.format=otelcol"] if system.kind == "corten" else [system.binary, "--config", str(file)]
