"""Compares the CPU time, memory and output size of Corten and the OpenTelemetry Collector.

Both run the same configuration on the same input, and export gzip over OTLP/HTTP. Each figure is the median of
alternating runs. The comparison fails unless both deliver the same number of items.
"""

import argparse
import os
import statistics
import sys

from measurement import Backend, Measurement, find_free_port, measure_collector
from telemetry import generate_input
from workloads import WORKLOADS


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("otelcol", type=os.path.abspath)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--levels", nargs="+", type=int, choices=range(1, 10), default=[], help="also run Corten at these gzip levels")
    return parser.parse_args()


def print_row(name: str, corten: Measurement, collector: Measurement) -> None:
    print(
        f"| {name} | {collector.microseconds_per_item / corten.microseconds_per_item:.1f} "
        f"| {corten.microseconds_per_item:.1f}, {collector.microseconds_per_item:.1f} "
        f"| {corten.peak_mib:.0f}, {collector.peak_mib:.0f} "
        f"| {corten.bytes_per_item:.1f}, {collector.bytes_per_item:.1f} |",
        flush=True,
    )


def main() -> None:
    arguments = parse_arguments()
    backend = Backend()
    flags = ["--config.format=otelcol", "--stability.level=experimental", f"--server.http.listen-addr=127.0.0.1:{find_free_port()}"]
    levels: list[int | None] = [None, *arguments.levels]
    systems = [([arguments.corten, "run", *flags], level) for level in levels]
    systems.append(([arguments.otelcol, "--config"], None))

    print("Pairs are Corten's figure and the Collector's.\n")
    print("| Workload | CPU ratio | µs per item | Peak MiB | Bytes sent per item |\n|---|--:|--:|--:|--:|")
    for name in arguments.workloads:
        workload = WORKLOADS[name]
        chunks = generate_input(workload)
        rounds = [
            [measure_collector(command, workload, chunks, backend, level) for command, level in systems]
            for _ in range(arguments.rounds)
        ]

        counts = [run.delivered_items for runs in rounds for run in runs]
        if min(counts) == 0 or min(counts) != max(counts):
            sys.exit(f"{name}: the runs delivered different numbers of items, or none: {counts}")

        *corten, collector = (Measurement(*map(statistics.median, zip(*runs))) for runs in zip(*rounds))
        for level, measurement in zip(levels, corten):
            print_row(name if level is None else f"{name}, level {level}", measurement, collector)


if __name__ == "__main__":
    main()
