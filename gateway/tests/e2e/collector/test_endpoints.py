"""Compares the receivers and exporters of Corten and the OpenTelemetry Collector.

Usage: PYTHONPATH=gateway/tests/e2e endpoints.py CORTEN COLLECTOR [SCENARIO...]
"""

import contextlib
import json
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from compare import PATIENCE, Sink, free
from endpoint_scenarios import SCENARIOS, EndpointScenario
from items import items
from wire import fields, unsnap


def wait_for(condition: Callable[[], object]) -> bool:
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return True
        time.sleep(0.05)
    return False


def request(port: int, path: str, body: bytes | None = None) -> str:
    message = urllib.request.Request(
        f"http://127.0.0.1:{port}{path}", body, {"Content-Type": "application/json"}
    )
    with urllib.request.urlopen(message, timeout=PATIENCE) as response:
        return str(response.read().decode())


def send_input(scenario: EndpointScenario, port: int) -> None:
    if scenario.transport.startswith("/"):
        request(port, scenario.transport, scenario.data.encode())
    elif scenario.transport != "file":
        with socket.socket(
            type=socket.SOCK_DGRAM
            if scenario.transport == "udp"
            else socket.SOCK_STREAM
        ) as client:
            client.connect(("127.0.0.1", port))
            client.sendall(scenario.data.encode())


def read_output(
    scenario: EndpointScenario, sink: Sink, scrape_port: int
) -> Iterator[str]:
    if "prometheus" in scenario.exporter:
        for name, labels, value in re.findall(
            r"(?m)^([\w:]+)(\{.*\})? (\S+)", request(scrape_port, "/metrics")
        ):
            yield str((name, sorted(re.findall(r'\w+="[^"]+"', labels)), float(value)))

    for body in sink.bodies:
        if "prometheus_remote_write" in scenario.exporter:
            for series in fields(unsnap(body), 1):
                pairs = [
                    fields(label, 1) + fields(label, 2) for label in fields(series, 1)
                ]
                yield from (str((pairs, sample)) for sample in fields(series, 2))
            continue

        for item in items(json.loads(body)):
            recent = [
                key
                for key in item
                if key.endswith("UnixNano")
                and abs(int(item[key]) / 1e9 - time.time()) < 600
            ]
            numbers = {
                key: float(value)
                for key, value in item.items()
                if isinstance(value, int)
            }
            bounds = {
                "explicitBounds": [
                    float(bound) for bound in item.get("explicitBounds", [])
                ]
            }
            yield json.dumps(
                item | numbers | bounds | dict.fromkeys(recent, "now"), sort_keys=True
            )


def run(program: str, is_corten: bool, scenario: EndpointScenario) -> Counter[str]:
    with tempfile.TemporaryDirectory() as directory, Sink() as sink:
        threading.Thread(target=sink.serve_forever, args=(0.02,), daemon=True).start()
        ports = {"@IN": free(), "@OUT": sink.server_port, "@SCRAPE": free()}
        config = re.sub(
            "|".join(ports),
            lambda name: f"127.0.0.1:{ports[name[0]]}",
            scenario.to_config(),
        )
        Path(directory, "config.yaml").write_text(config)
        Path(directory, "input.log").write_text(scenario.data)

        admin = free()
        command = [str(Path(program).resolve()), "--config=config.yaml"]
        command += (
            [f"--server.http.listen-addr=127.0.0.1:{admin}", "--storage.path=data"]
            if is_corten
            else []
        )
        log = Path(directory, "log")
        with log.open("wb") as output:
            process = subprocess.Popen(
                command, cwd=directory, stdout=output, stderr=output
            )

        def count_items() -> Counter[str]:
            return Counter(read_output(scenario, sink, ports["@SCRAPE"]))

        try:
            is_ready = wait_for(
                lambda: (
                    request(admin, "/-/ready")
                    if is_corten
                    else "Everything is ready" in log.read_text()
                )
            )
            assert is_ready, log.read_text()
            send_input(scenario, ports["@IN"])
            wait_for(lambda: count_items().total() >= scenario.items)
            received = count_items()
        finally:
            process.terminate()
            # The Collector's StatsD receiver does not stop after a TCP connection.
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(PATIENCE if is_corten else 3)
            process.kill()
            process.wait()
            sink.shutdown()
        return received if "prometheus" in scenario.exporter else count_items()


def main(corten: str, collector: str, *names: str) -> int:
    failures = 0
    for name in names or SCENARIOS:
        scenario = SCENARIOS[name]
        ours = run(corten, True, scenario)
        theirs = run(collector, False, scenario)
        failures += ours != theirs or theirs.total() != scenario.items

        print(
            f"{name}: {ours.total()} and {theirs.total()} of {scenario.items} items",
            flush=True,
        )
        for program, extra in [
            ("Corten", ours - theirs),
            ("the Collector", theirs - ours),
        ]:
            for item in sorted(extra)[:3]:
                print(f"  only from {program}: {item[:700]}")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
