"""Runs the hybrid deployment through an ordinary day. See docs/contributing/ordinary-day.md."""

import argparse
import dataclasses
import json
import os
import random
import shutil
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from databases import Databases, ReferencePrometheus, read_scrapes
from deployment import VERIFY_SECONDS, Deployment
from hosts import create_bridge
from items import Item, Kind
from oracle import Deliveries, Restart, check_scrapes, check_status, clock
from prometheus.tier import TIMEOUT, require
from proxies import BACKEND_URL, LoadBalancer, SiteNginx
from recorder import Recorder
from scrape_targets import ScrapeTarget, TargetServer
from status_watch import POLL_SECONDS, StatusWatch
from workload import Workload, start_kubernetes

PASSWORD_OVERLAP_SECONDS = 15
# Two polls of the fleet server, a baseline period and the trial, with one period to spare.
ROLLOUT_SECONDS = 2 * 60 + 3 * VERIFY_SECONDS
# Covers the last scrapes with their timeout and batching, and a retry that repeats an item.
MIN_DRAIN_SECONDS = 30


def announce(event: str) -> None:
    print(clock(time.time()), event)


class OrdinaryDay:
    def __init__(self, corten: str, directory: Path, seed: int) -> None:
        self.directory, self.generator = directory, random.Random(seed)
        self.restarts: list[Restart] = []
        create_bridge()
        self.cluster, kubeconfig = start_kubernetes(directory)
        self.databases = databases = Databases(directory)
        self.recorder = Recorder(seed, databases.metrics.port, databases.logs.port, databases.traces.otlp_port)
        self.target_server = TargetServer()

        self.deployment = deployment = Deployment(corten, directory)
        deployment.distribute("kubeconfig", kubeconfig)
        deployment.distribute("scrape-password", self.target_server.passwords[0])
        listed = [self.target_server.add(response_seconds=seconds).instance for seconds in (0, 0.5, 2)]
        deployment.distribute("targets/listed.json", json.dumps([{"targets": listed}]))
        self.host_targets = {node.name: ScrapeTarget(node.name) for node in deployment.agents}
        self.workload = Workload(seed, self.cluster, [node.host for node in deployment.agents], self.target_server)
        self.watch = StatusWatch(deployment, self.workload.hung_target.instance, directory / "status.jsonl")

        self.nginx = SiteNginx(directory, self.recorder.server_port, deployment.nodes)
        self.reference = ReferencePrometheus(directory, deployment)
        for server in (self.recorder, self.target_server, self.nginx, self.reference):
            server.start()
        deployment.start_gateways({route.variable: BACKEND_URL + route.base for route in self.recorder.routes.values()})
        LoadBalancer(directory, deployment.gateways).start()
        deployment.start_agents()

    def close(self) -> None:
        """Stops the threads, and the processes that create files. The others end with the PID namespace."""
        self.workload.stopping.set()
        self.workload.executor.shutdown()
        for server in (*self.deployment.nodes, self.reference, self.databases.metrics, self.databases.logs):
            server.kill()
        self.cluster.end()

    def change_fleet(self) -> None:
        announce("the fleet gets a new label for its pod logs")
        self.deployment.change_fleet()
        self.rollout_deadline = time.time() + ROLLOUT_SECONDS

    def rotate_certificates(self) -> None:
        announce("the certificates rotate")
        self.deployment.issue_certificates()
        require(
            "the gateways present their new certificates",
            lambda: all(map(self.deployment.presents_current_certificate, self.deployment.gateways)),
        )

    def rotate_password(self) -> None:
        announce("the scrape password rotates")
        self.target_server.passwords.append("afternoon-secret")
        self.deployment.distribute("scrape-password", self.target_server.passwords[-1])
        time.sleep(PASSWORD_OVERLAP_SECONDS)
        del self.target_server.passwords[0]

    def restart_gateways(self) -> None:
        for node in self.generator.sample(self.deployment.gateways, len(self.deployment.gateways)):
            with self.watch.restart_locks[node.name]:
                announce(f"{node.name} restarts")
                began = time.time()
                node.stop()
                time.sleep(self.generator.uniform(1, 5))
                node.start()
            self.deployment.wait_for_cluster()
            self.restarts.append(Restart(node.host.address, began, time.time()))
            # HAProxy needs two health checks to use the node again.
            time.sleep(self.generator.uniform(5, 15))

    def wait_for_rollout(self) -> Iterator[str]:
        # A gateway that has restarted lists an agent only after its next poll.
        deadline = max(self.rollout_deadline, self.restarts[-1].ended + TIMEOUT)
        while True:
            verdicts = self.deployment.fleet_verdicts()
            # Only a trial that has run reports the volume.
            if all(verdict.startswith("verified volume") for verdict in verdicts.values()):
                return
            if time.time() > deadline:
                yield f"the fleet did not verify the harmless change: {verdicts}"
                return
            time.sleep(POLL_SECONDS)

    def read_stored(self) -> set[Item]:
        return self.databases.read_items() | {item for item in self.recorder.stored_items() if item.kind == Kind.PROFILE}

    def drain(self) -> set[Item]:
        """Returns the stored items, once they are complete or the timeout has passed."""
        deadline = time.time() + TIMEOUT
        time.sleep(MIN_DRAIN_SECONDS)
        while self.workload.created.keys() - (stored := self.read_stored()) and time.time() < deadline:
            time.sleep(15)
        return stored

    def run(self, seconds: float) -> Iterator[str]:
        """Yields the failures."""
        announce("the day begins")
        began = time.time()
        self.workload.start()
        self.workload.spawn(self.watch.run, self.workload.stopping)
        events = (self.change_fleet, self.rotate_certificates, self.rotate_password, self.restart_gateways)
        schedule = {self.generator.uniform(0.15, 0.7) * seconds: event for event in events}
        for offset in sorted(schedule):
            time.sleep(max(0, began + offset - time.time()))
            schedule[offset]()
        time.sleep(max(0, began + seconds - time.time()))
        yield from self.wait_for_rollout()

        ended = time.time()
        self.workload.stop()
        announce("the day ends; waiting for queued data")
        yield from self.check(self.drain(), began, ended)

    def check(self, stored: set[Item], began: float, ended: float) -> Iterator[str]:
        requests, logs = list(self.recorder.requests), self.workload.logs
        scrapes = {"corten": read_scrapes(self.databases.metrics), "reference": read_scrapes(self.reference)}
        (self.directory / "scrapes.json").write_text(json.dumps(scrapes))
        with (self.directory / "requests.jsonl").open("w") as journal:
            journal.writelines(json.dumps(dataclasses.asdict(request)) + "\n" for request in requests)
        print(f"\n{len(logs)} pods, {sum(log.rotations for log in logs)} log rotations, {len(self.workload.created)} items")
        print("Backend responses:", dict(sorted(Counter(request.status for request in requests).items())))
        print(f"Load average: {os.getloadavg()[1]:.1f} on {os.cpu_count()} CPUs")

        for node in self.deployment.nodes:
            if node.process.poll() is not None:
                yield f"{node.name} exited with {node.process.returncode}"
        targets = self.target_server.targets | self.host_targets
        deliveries = Deliveries(self.workload.created, targets, requests)
        yield from deliveries.check_items(stored, self.nginx.unacknowledged_requests())
        yield from check_scrapes(targets.values(), **scrapes, restarts=self.restarts, day=(began, ended))
        yield from deliveries.check_delays()
        yield from check_status(self.watch)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", help="path of the binary to test")
    parser.add_argument("--seed", type=int, default=1, help="selects the pods, event times and failed requests")
    parser.add_argument("--minutes", type=float, default=10, help="minimum duration of the load")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data of a run that passes")
    options = parser.parse_args()
    # The first process of a PID namespace ignores the signals for which it has no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    directory = Path(tempfile.mkdtemp(prefix="ordinary-day-"))
    announce(f"seed {options.seed}, {options.minutes:g} minutes; logs and data are in {directory}")
    day = OrdinaryDay(options.corten, directory, options.seed)
    try:
        failures = list(day.run(options.minutes * 60))
    finally:
        day.close()
    print("", *(f"FAIL: {failure}" for failure in failures), sep="\n")
    if failures:
        raise SystemExit(f"seed {options.seed} failed; logs and data are in {directory}")
    print(f"seed {options.seed} passed")
    if not options.keep:
        shutil.rmtree(directory)


if __name__ == "__main__":
    main()
