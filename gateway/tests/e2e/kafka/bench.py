"""Compares the items that a gateway delivers per CPU second with the local WAL and with Kafka."""

import argparse
import json
import os
import subprocess
from pathlib import Path

from tier import TIMEOUT, Tier, running_tier, until


def cpu_seconds(tier: Tier, name: str) -> float:
    fields = Path(f"/proc/{tier.processes[name].pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(tier: Tier, options: argparse.Namespace, name: str, block: str) -> float:
    configuration = f"""{block}
otelcol.receiver.otlp "in" {{
    grpc {{ endpoint = "{tier.address("grpc")}" }}
    output {{ {options.signal} = [otelcol.exporter.otlp.out.input] }}
}}
otelcol.exporter.otlp "out" {{
    client {{
        endpoint = "{tier.address("backend")}"
        compression = "{options.encoding}"
        tls {{ insecure = true }}
    }}
}}
"""
    tier.start_gateway(name, configuration)

    def count(component: str, outcome: str) -> float:
        return sum(tier.metric(name, "corten_ledger_items_total", component, f'outcome="{outcome}"'))

    def deliver(seconds: int) -> tuple[float, float, float]:
        load = [f"--grpc={tier.address('grpc')}", f"--signals={options.signal}", f"--encoding={options.encoding}"]
        load += [f"--items={options.items}", f"--rate={options.rate}", "--in-flight=32", f"--duration={seconds}s"]
        subprocess.run([options.loadtest, "send", *load], check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT)
        until("all items are delivered", lambda: 0 < count("otlp.in", "accepted") <= count("otlp.out", "delivered"))
        return count("otlp.in", "accepted"), cpu_seconds(tier, name), cpu_seconds(tier, "kafka1")

    warm = deliver(3)
    items, gateway, broker = (after - before for before, after in zip(warm, deliver(options.seconds), strict=True))
    tier.destroy(name)
    print(f"{name}: {items / gateway:,.0f} items per CPU second ({items:,.0f} items, {gateway=:.2f} s, {broker=:.2f} s)")
    return items / gateway


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", help="the binary; loadtest must be in the same directory")
    parser.add_argument("jars", help="the directory with Kafka's jars")
    parser.add_argument("--signal", choices=("logs", "metrics", "traces"), default="logs")
    parser.add_argument("--encoding", choices=("none", "gzip", "zstd"), default="gzip")
    parser.add_argument("--items", type=int, default=512, help="items per request")
    parser.add_argument("--rate", type=int, default=0, help="items per second; 0 is unlimited")
    parser.add_argument("--seconds", type=int, default=10)
    options = parser.parse_args()
    options.loadtest = str(Path(options.corten).with_name("loadtest"))
    with running_tier(options.corten, options.jars) as tier:
        tier.start("backend", options.loadtest, "backend", "--skim", f"--grpc={tier.address('backend')}")
        tier.start_kafka(1)
        block = f"kafka_log {{\nbrokers = {json.dumps(tier.brokers)}\nreplication_factor = 1\nmin_insync_replicas = 1\n}}"
        local = measure(tier, options, "local_wal", "")
        print(f"ratio: {measure(tier, options, 'kafka_log', block) / local:.2f}")


if __name__ == "__main__":
    main()
