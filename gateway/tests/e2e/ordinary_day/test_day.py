"""The hybrid deployment with real backends loses, repeats and delays nothing during routine changes. See README.md.

ARGS: --seed 1 selects the pods, event times and failed requests, --minutes 10 is the minimum duration of the load,
and --keep keeps the logs and data of a run that passes.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import random
import shutil
import time
from collections import Counter
from collections.abc import Iterator

import pytest

from e2e.harness import Testbed, wait_until
from e2e.harness.programs import JAEGER, KUBERNETES, PROMETHEUS_3, VICTORIA_LOGS
from e2e.ordinary_day.databases import Databases, ReferencePrometheus, read_scrapes
from e2e.ordinary_day.deployment import TIMEOUT, VERIFY_SECONDS, Deployment
from e2e.ordinary_day.hosts import create_site_network
from e2e.ordinary_day.items import Kind
from e2e.ordinary_day.oracle import (
    Deliveries,
    Restart,
    check_scrapes,
    check_status,
    clock,
)
from e2e.ordinary_day.proxies import (
    BACKEND_URL,
    start_haproxy,
    start_nginx,
    unacknowledged_requests,
)
from e2e.ordinary_day.recorder import Recorder
from e2e.ordinary_day.scrape_targets import METRICS_PORT, ScrapeTarget, TargetServer
from e2e.ordinary_day.status_watch import POLL_SECONDS, StatusWatch
from e2e.ordinary_day.workload import SDKS, Workload, start_kubernetes

pytestmark = [
    pytest.mark.suite("ordinary-day", part="kubernetes"),
    pytest.mark.needs(JAEGER, KUBERNETES, PROMETHEUS_3, SDKS, VICTORIA_LOGS, "haproxy", "nginx", "openssl"),
    pytest.mark.namespaces("net", "pid"),
]

PASSWORD_OVERLAP_SECONDS = 15
# Two polls of the fleet server, a baseline period and the trial, with one period to spare.
ROLLOUT_SECONDS = 2 * 60 + 3 * VERIFY_SECONDS
# Covers the last scrapes with their timeout and batching, and a retry that repeats an item.
MIN_DRAIN_SECONDS = 30


def announce(event: str) -> None:
    print(clock(time.time()), event)


class OrdinaryDay:
    def __init__(self, testbed: Testbed, seed: int) -> None:
        self.directory, self.generator = testbed.directory, random.Random(seed)
        self.restarts: list[Restart] = []
        create_site_network(testbed)
        api, kubeconfig = start_kubernetes(testbed)
        self.databases = databases = Databases(testbed)
        self.recorder = Recorder(seed, databases.metrics.port, databases.logs.port, databases.traces.otlp_port)
        self.target_server = TargetServer()
        testbed.backend(self.target_server, host="0.0.0.0", port=METRICS_PORT, keep_requests=False)

        self.deployment = deployment = Deployment(testbed)
        deployment.distribute("kubeconfig", kubeconfig)
        deployment.distribute("scrape-password", self.target_server.passwords[0])
        listed = [self.target_server.add(response_seconds=seconds).instance for seconds in (0, 0.5, 2)]
        deployment.distribute("targets/listed.json", json.dumps([{"targets": listed}]))
        self.host_targets = {node.name: ScrapeTarget(node.name) for node in deployment.agents}
        self.workload = Workload(testbed, seed, api, [node.host for node in deployment.agents], self.target_server)
        self.watch = StatusWatch(deployment, self.workload.hung_target.instance, self.directory / "status.jsonl")

        start_nginx(testbed, testbed.backend(self.recorder, keep_requests=False).port)
        self.reference = testbed.adopt(ReferencePrometheus(self.directory, deployment))
        deployment.start_gateways({route.variable: BACKEND_URL + route.base for route in self.recorder.routes.values()})
        start_haproxy(testbed, deployment.gateways)
        deployment.start_agents()

    def change_fleet(self) -> None:
        announce("the fleet gets a new label for its pod logs")
        self.deployment.change_fleet()
        self.rollout_deadline = time.time() + ROLLOUT_SECONDS

    def rotate_certificates(self) -> None:
        announce("the certificates rotate")
        self.deployment.issue_certificates()
        wait_until(
            lambda: all(map(self.deployment.presents_current_certificate, self.deployment.gateways)),
            "the gateways present their new certificates",
            TIMEOUT,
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
                assert node.stop() == 0
                time.sleep(self.generator.uniform(1, 5))
                node.start()
            self.deployment.wait_for_cluster()
            self.restarts.append(Restart(node.host.address, began, time.time()))
            # HAProxy needs two health checks to use the node again.
            time.sleep(self.generator.uniform(5, 15))

    def is_rolled_out(self) -> bool:
        self.verdicts = self.deployment.fleet_verdicts()
        # Only a trial that has run reports the volume.
        return all(verdict.startswith("verified volume") for verdict in self.verdicts.values())

    def is_drained(self) -> bool:
        profiles = {item for item in self.recorder.stored_items() if item.kind == Kind.PROFILE}
        self.stored = self.databases.read_items() | profiles
        return self.workload.created.keys() <= self.stored

    def run(self, seconds: float) -> None:
        """An incomplete rollout or drain fails only its own test, so that the other results remain available."""
        announce("the day begins")
        self.began = time.time()
        self.workload.start()
        self.workload.spawn(self.watch.run, self.workload.stopping)
        events = (self.change_fleet, self.rotate_certificates, self.rotate_password, self.restart_gateways)
        schedule = {self.generator.uniform(0.15, 0.7) * seconds: event for event in events}
        for offset in sorted(schedule):
            time.sleep(max(0, self.began + offset - time.time()))
            schedule[offset]()
        time.sleep(max(0, self.began + seconds - time.time()))

        # A gateway that has restarted lists an agent only after its next poll.
        remaining = max(self.rollout_deadline, self.restarts[-1].ended + TIMEOUT) - time.time()
        self.was_rolled_out = False
        with contextlib.suppress(pytest.fail.Exception):
            self.was_rolled_out = wait_until(
                self.is_rolled_out, "the fleet is verified", remaining, interval=POLL_SECONDS
            )

        self.ended = time.time()
        self.workload.stop()
        announce("the day ends; waiting for queued data")
        time.sleep(MIN_DRAIN_SECONDS)
        with contextlib.suppress(pytest.fail.Exception):
            wait_until(self.is_drained, "all items are stored", TIMEOUT - MIN_DRAIN_SECONDS, interval=15)

    def collect_results(self) -> None:
        requests, logs = list(self.recorder.requests), self.workload.logs
        self.targets = self.target_server.targets | self.host_targets
        self.deliveries = Deliveries(self.workload.created, self.targets, requests)
        self.scrapes = {"corten": read_scrapes(self.databases.metrics), "reference": read_scrapes(self.reference)}
        (self.directory / "scrapes.json").write_text(json.dumps(self.scrapes))
        with (self.directory / "requests.jsonl").open("w") as journal:
            journal.writelines(json.dumps(dataclasses.asdict(request)) + "\n" for request in requests)
        rotations = sum(log.rotations for log in logs)
        print(f"\n{len(logs)} pods, {rotations} log rotations, {len(self.workload.created)} items")
        print("Backend responses:", dict(sorted(Counter(request.status for request in requests).items())))
        print(f"Load average: {os.getloadavg()[1]:.1f} on {os.cpu_count()} CPUs")


@pytest.fixture(scope="module")
def day(module_testbed, arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--keep", action="store_true")
    options, directory = parser.parse_args(arguments), module_testbed.directory
    announce(f"seed {options.seed}, {options.minutes:g} minutes; logs and data are in {directory}")
    if options.keep:
        print(f"a copy will stay in {directory}-kept")
        module_testbed.callback(shutil.copytree, directory, f"{directory}-kept", symlinks=True)

    day = OrdinaryDay(module_testbed, options.seed)
    day.run(options.minutes * 60)
    day.collect_results()
    return day


def assert_no_failures(failures: Iterator[str]) -> None:
    message = "\n".join(failures)
    assert not message, message


def test_no_node_has_exited(day):
    assert not {node.name: node.popen.returncode for node in day.deployment.nodes if not node.is_running()}


def test_agents_verify_the_harmless_change(day):
    assert day.was_rolled_out, day.verdicts


def test_every_item_is_stored_once_with_its_tenant(day):
    assert_no_failures(day.deliveries.check_items(day.stored, unacknowledged_requests(day.directory)))


def test_each_target_has_as_many_scrapes_as_in_prometheus(day):
    period = (day.began, day.ended)
    assert_no_failures(check_scrapes(day.targets.values(), **day.scrapes, restarts=day.restarts, day=period))


def test_data_arrives_in_time(day):
    assert_no_failures(day.deliveries.check_delays())


def test_status_names_the_hung_target_and_no_other_lasting_problem(day):
    assert_no_failures(check_status(day.watch))
