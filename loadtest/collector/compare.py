"""Compares the CPU time, memory and output size of Corten and a peer, or of two Corten builds.

The peers are `otelcol` and `vmagent` on the PATH. Both sides run the same pipeline on the same seeded input for the same
time. Each figure is the median of alternating runs. The comparison fails if the runs deliver different shares of their input.
"""

import argparse
import math
import os
import statistics
import sys

from measurement import Backend, Measurement, measure_pipeline, measure_scrapes
from systems import System
from workloads import FIXED_RATE, INFLUX, REALISTIC, TUNED, WORKLOADS, Workload

GROUPS = {"tuned": TUNED, "realistic": REALISTIC, "fixed-rate": FIXED_RATE, "influx": INFLUX}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("--baseline", type=os.path.abspath, help="a Corten binary to use as the peer")
    parser.add_argument("--loadtest", default="loadtest", help="the binary that runs the scrape workload")
    parser.add_argument("--workloads", nargs="+", choices=[*GROUPS, *WORKLOADS], default=list(GROUPS))
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--seconds", type=float, default=10, help="the minimum duration of each run")
    parser.add_argument("--rate", type=int, default=1000, help="the requests per second of the fixed-rate workloads")
    parser.add_argument("--levels", nargs="+", type=int, choices=range(1, 10), default=[], help="also run Corten at these gzip levels")
    return parser.parse_args()


def check_counts(name: str, workload: Workload, runs: list[Measurement]) -> None:
    # Samplers may choose different traces, and the number of target_info samples depends on batching.
    is_converted = workload.source == "sdk" and workload.exporter == "prometheusremotewrite"
    tolerance = 0.02 if workload.is_sampled or is_converted else 0
    shares = [run.delivered_share for run in runs]
    if min(shares) == 0 or not math.isclose(min(shares), max(shares), rel_tol=tolerance):
        sys.exit(f"{name}: the runs must deliver the same nonzero share of their input, but delivered {shares}")
    if (workload.has_fixed_rate or workload.source == "influx") and set(shares) != {1}:
        sys.exit(f"{name}: the runs must deliver all of their input, but delivered {shares}")


def print_row(name: str, peer_name: str, corten: Measurement, peer: Measurement) -> None:
    response_times = f"{corten.median_response_ms:.1f}, {peer.median_response_ms:.1f} | {corten.p99_response_ms:.1f}, {peer.p99_response_ms:.1f}"
    print(
        f"| {name} | {peer_name} | {peer.microseconds_per_item / corten.microseconds_per_item:.2f} "
        f"| {corten.microseconds_per_item:.2f}, {peer.microseconds_per_item:.2f} "
        f"| {corten.peak_mib:.0f}, {peer.peak_mib:.0f} "
        f"| {corten.bytes_per_item:.1f}, {peer.bytes_per_item:.1f} "
        f"| {response_times if corten.median_response_ms else '|'} |",
        flush=True,
    )


def compare_workload(name: str, backend: Backend, arguments: argparse.Namespace) -> None:
    workload = WORKLOADS[name]
    uses_gzip = workload.peer == "otelcol" and workload.exporter == "otlphttp"
    levels: list[int | None] = [None, *arguments.levels] if uses_gzip else [None]
    systems = [System("corten", arguments.corten, level) for level in levels]
    systems.append(System("corten", arguments.baseline) if arguments.baseline else System(workload.peer, workload.peer))

    if workload.source == "scrape":
        runs = [measure_scrapes(system, arguments.loadtest, arguments.seconds) for system in systems * arguments.rounds]
    else:
        runs = [measure_pipeline(system, workload, backend, arguments.seconds, arguments.rate) for system in systems * arguments.rounds]
        check_counts(name, workload, runs)

    *corten, peer = (Measurement(*map(statistics.median, zip(*runs[index :: len(systems)]))) for index in range(len(systems)))
    for level, measurement in zip(levels, corten):
        print_row(name if level is None else f"{name}, level {level}", os.path.basename(systems[-1].binary), measurement, peer)


def main() -> None:
    arguments = parse_arguments()
    backend = Backend()
    print("The ratio is the peer's CPU time divided by Corten's. Pairs are Corten's figure and the peer's.\n")
    print("| Workload | Peer | CPU ratio | µs per item | Peak MiB | Bytes sent per item | Median response, ms | 99th percentile, ms |")
    print("|---|---|--:|--:|--:|--:|--:|--:|")
    for choice in arguments.workloads:
        for name in GROUPS.get(choice, [choice]):
            compare_workload(name, backend, arguments)


if __name__ == "__main__":
    main()
