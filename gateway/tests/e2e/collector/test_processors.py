"""Sends the same requests through Corten and OpenTelemetry Collector 0.165, and compares the output.

Usage: PYTHONPATH=gateway/tests/e2e compare.py CORTEN COLLECTOR [SCENARIO...]
"""

import contextlib
import http.client
import http.server
import json
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from items import differences, gather
from known import KNOWN
from ports import free_ports
from scenarios import SCENARIOS, Scenario
from telemetry import Generator, Json

REQUESTS = 120  # of each signal in each scenario
PATIENCE = 30  # seconds


class Sink(http.server.ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.bodies: list[bytes] = []


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Sink

    def do_POST(self) -> None:
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


def free() -> int:
    return free_ports(1)[0]


def configuration(scenario: Scenario, port: int, sink: int) -> Json:
    name = scenario.component
    exporter = {
        "endpoint": f"http://127.0.0.1:{sink}",
        "encoding": "json",
        "compression": "none",
    }
    if scenario.is_connector:
        pipelines = {
            signal: {"receivers": ["otlp"], "exporters": [name]}
            for signal in scenario.signals
        }
        pipelines["metrics/made"] = {"receivers": [name], "exporters": ["otlphttp"]}
    else:
        pipeline = {
            "receivers": ["otlp"],
            "processors": [name],
            "exporters": ["otlphttp"],
        }
        pipelines = dict.fromkeys(scenario.signals, pipeline)
    return {
        "receivers": {
            "otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}
        },
        "connectors" if scenario.is_connector else "processors": {
            name: scenario.settings
        },
        "exporters": {"otlphttp": exporter | {"sending_queue": {"num_consumers": 1}}},
        "service": {
            "telemetry": {"metrics": {"level": "none"}},
            "pipelines": pipelines,
        },
    }


def connect(
    port: int, process: subprocess.Popen[bytes], log: Path
) -> http.client.HTTPConnection:
    deadline = time.monotonic() + PATIENCE
    while process.poll() is None and time.monotonic() < deadline:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        with contextlib.suppress(ConnectionRefusedError):
            connection.connect()
            return connection
        time.sleep(0.02)
    raise RuntimeError(f"it does not start: {log.read_text()[-1500:]}")


def run(
    program: str, is_corten: bool, scenario: Scenario, requests: list[tuple[str, bytes]]
) -> dict[str, Json]:
    """Returns the items that a program outputs for the requests. Both programs drain their queues before exiting."""
    with tempfile.TemporaryDirectory() as folder, Sink() as sink:
        threading.Thread(target=sink.serve_forever, args=(0.02,), daemon=True).start()
        port, path, log = free(), Path(folder, "config.yaml"), Path(folder, "log")
        path.write_text(
            json.dumps(configuration(scenario, port, sink.server_port), indent=1)
        )
        command = [program, f"--config={path}"]
        if is_corten:
            command = [
                program,
                "run",
                str(path),
                "--config.format=otelcol",
                "--stability.level=experimental",
            ]
            command += [f"--storage.path={folder}/data", "--storage.drain-timeout=20s"]
            command += [f"--server.http.listen-addr=127.0.0.1:{free()}"]
        with log.open("wb") as output:
            process = subprocess.Popen(command, stdout=output, stderr=output)
        refused = {}
        try:
            with contextlib.closing(connect(port, process, log)) as connection:
                for number, (signal, body) in enumerate(requests):
                    connection.request(
                        "POST",
                        f"/v1/{signal}",
                        body,
                        {"Content-Type": "application/json"},
                    )
                    answer = connection.getresponse()
                    text = answer.read()
                    if answer.status != 200:
                        refused[f"request {number}"] = {
                            "refused": text.decode(errors="replace")
                        }
            if scenario.is_connector and scenario.streams:
                await_flushes(sink)
        finally:
            process.terminate()
            process.wait(PATIENCE)
            sink.shutdown()
        return refused | gather(
            scenario,
            [json.loads(body.decode(errors="replace")) for body in sink.bodies],
        )


def await_flushes(sink: Sink) -> None:
    """Waits for two flushes, because the first may have begun before the last request."""
    wanted, deadline = len(sink.bodies) + 2, time.monotonic() + 3
    while len(sink.bodies) < wanted and time.monotonic() < deadline:
        time.sleep(0.02)


def reason(scenario: Scenario, difference: str) -> str | None:
    known = (
        one
        for one in KNOWN
        if re.fullmatch(one[0], scenario.component) and re.search(one[1], difference)
    )
    return next((why for _, _, why in known), None)


def compare(corten: str, collector: str, scenario: Scenario) -> bool:
    generator = Generator(scenario.streams, scenario.steady, scenario.lacks_ids)
    requests = [
        (one, json.dumps(generator.request(one)).encode())
        for _ in range(REQUESTS)
        for one in scenario.signals
    ]
    try:
        ours, theirs = (
            run(corten, True, scenario, requests),
            run(collector, False, scenario, requests),
        )
    except (RuntimeError, OSError) as error:
        print(f"{scenario.component}: {error}")
        return False
    print(
        f"{scenario.component}: {len(requests)} requests, {len(ours)} and {len(theirs)} items",
        flush=True,
    )
    is_alike, reasons = bool(theirs), set()
    for field, examples in sorted(differences(ours, theirs).items()):
        unknown = []
        for example in examples.values():
            if why := reason(scenario, f"{field} <- {example}"):
                reasons.add(why)
            else:
                unknown.append(example)
        if unknown:
            is_alike = False
            print(f"  {field} ({len(unknown)})")
            for example in unknown[:3]:
                print(f"    {example[:400]}")
    for why in sorted(reasons):
        print(f"  known: {why}")
    return is_alike


def main() -> int:
    if len(sys.argv) < 3:
        raise SystemExit(__doc__)
    corten, collector, *names = sys.argv[1:]
    if not names and b"servicegraph" not in subprocess.check_output([collector, "components"]).replace(b"_", b""):
        print("servicegraph is not compared: this Collector does not have it")
        names = [one.component for one in SCENARIOS if not one.component.startswith("servicegraph")]
    results = [
        compare(corten, collector, one)
        for one in SCENARIOS
        if not names or one.component in names
    ]
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
