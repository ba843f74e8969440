"""Remote write and scraping with Debian's Prometheus, node exporter and Docker engine.

Prometheus stores every written sample although it and the gateway are killed. It also stores every series of the
scraped targets, for all metric types. The Docker test needs root, and is skipped outside CI if no engine can run.
"""

import math
import os
import re
import shutil
import signal
import struct
import time
from pathlib import Path

import pytest

from e2e.harness import free_port, http, wait_until
from e2e.harness.docker_engine import Engine, EngineError
from e2e.harness.node import parse_metrics
from e2e.harness.wire import exemplar, field, histogram, label, sample
from e2e.prometheus.clients import remote_write
from e2e.prometheus.prometheus_server import Prometheus

pytestmark = [
    pytest.mark.suite("prometheus", part="protocols"),
    pytest.mark.needs("prometheus", "prometheus-node-exporter"),
]

SERIES = 50
MOMENTS = 60
STEP = 1000  # milliseconds
STALE = struct.unpack("<d", struct.pack("<Q", 0x7FF0000000000002))[0]
IS_ROOT = os.geteuid() == 0
# These metrics count the scraper's own connection, so the gateway and the test see different values.
CONNECTION_METRICS = re.compile(r"goroutines|open_fds|sockstat|netstat|filefd|connections")


@pytest.fixture(scope="module")
def prometheus(module_testbed):
    return Prometheus(module_testbed, {}, "--enable-feature=native-histograms,exemplar-storage")


@pytest.fixture(scope="module")
def node(module_testbed, prometheus):
    exporter = f"127.0.0.1:{free_port()}"
    module_testbed.process("prometheus-node-exporter", *exporter_flags(exporter), ready=f"http://{exporter}/metrics")
    environment = {
        "PROMETHEUS": prometheus.address,
        "EXPORTER": exporter,
        "CONTAINER": f"127.0.0.1:{free_port()}",
        "DOCKER": f"unix://{module_testbed.directory}/docker.sock",
    }
    config = Path(__file__).with_name("write_and_scrape.alloy")
    return module_testbed.node(config, ports=["write"], environment=environment)


def exporter_flags(address):
    return ["--no-collector.systemd", f"--web.listen-address={address}"]


def labels(name, number):
    return label("__name__", name) + label("instance", f"host-{number}") + label("job", "check")


def value(number, moment):
    return number * 1000.0 + moment / 7


def request(moment, base):
    """One sample of each series, and of some other kinds."""
    now = base + moment * STEP
    body = b""
    for number in range(SERIES):
        body += field(1, labels("check_value", number) + sample(value(number, moment), now))
    if moment <= MOMENTS // 2:
        ends = STALE if moment == MOMENTS // 2 else 1.0
        body += field(1, labels("check_ends", 0) + sample(ends, now))
    body += field(1, labels("check_histogram", 0) + histogram(moment + 1, moment * 1.5, now))
    counter = labels("check_total", 0) + sample(moment, now)
    body += field(1, counter + exemplar(f"trace-{moment}", 0.5, now))
    return body


def stored_samples(prometheus, selector):
    """The raw samples of a selector's series, by instance."""
    return {
        series["metric"]["instance"]: [(round(at * 1000), float(text)) for at, text in series["values"]]
        for series in prometheus.query(f"{selector}[1h]")
    }


def stored_histograms(prometheus):
    return [
        (round(at * 1000), float(one["count"]), float(one["sum"]), one["buckets"])
        for series in prometheus.query("check_histogram[1h]")
        for at, one in series["histograms"]
    ]


def stored_traces(prometheus, base):
    found = prometheus.api("query_exemplars", query="check_total", start=base / 1000 - 1, end=base / 1000 + MOMENTS)
    return {one["labels"]["trace_id"] for series in found for one in series["exemplars"]}


def freeze_between_commits(prometheus, moment):
    """Prometheus logs a request's samples, exemplars and histograms separately, so a kill during a commit can lose
    the exemplars of stored samples. It then rejects the retry as out of order."""
    wait_until(lambda: prometheus.query(f"histogram_count(check_histogram) == {moment + 1}"), "the samples arrive")
    prometheus.send_signal(signal.SIGSTOP)


def test_written_samples_survive_kills(prometheus, node):
    base = (int(time.time()) - MOMENTS) * STEP
    times = [base + moment * STEP for moment in range(MOMENTS)]
    kills = 0
    for moment in range(MOMENTS):
        remote_write(f"http://127.0.0.1:{node.ports['write']}/api/v1/metrics/write", request(moment, base))
        if moment == MOMENTS // 12:
            freeze_between_commits(prometheus, moment)
        if moment == MOMENTS // 6:
            # Longer than batch_send_deadline, so that a request is in flight.
            time.sleep(0.3)
            prometheus.kill()
        if moment in (MOMENTS // 4, MOMENTS // 2, 3 * MOMENTS // 4):
            node.kill()
            node.start()
            kills += 1
        if moment == 2 * MOMENTS // 3:
            prometheus.start()
    assert kills == 3

    def counts():
        samples = sum(map(len, stored_samples(prometheus, "check_value").values()))
        return samples / SERIES, len(stored_histograms(prometheus)), len(stored_traces(prometheus, base))

    wait_until(lambda: min(counts()) >= MOMENTS, "all samples, histograms and exemplars arrive", details=counts)
    values = {f"host-{n}": [(at, value(n, moment)) for moment, at in enumerate(times)] for n in range(SERIES)}
    assert stored_samples(prometheus, 'check_value{through="corten"}') == values
    assert stored_samples(prometheus, "check_total") == {"host-0": [(at, moment) for moment, at in enumerate(times)]}
    assert stored_traces(prometheus, base) == {f"trace-{moment}" for moment in range(MOMENTS)}
    histograms = [(at, n + 1, n * 1.5, [[0, "0.5", "1", str(n + 1)]]) for n, at in enumerate(times)]
    assert stored_histograms(prometheus) == histograms

    assert [at for at, _ in stored_samples(prometheus, "check_ends")["host-0"]] == times[: MOMENTS // 2]
    assert not prometheus.query("check_ends", times[MOMENTS // 2] / 1000), "the staleness marker is missing"

    dead_lettered = [one for one in node.samples() if one.labels.get("outcome") == "dead_lettered" and one.value]
    assert not [one for one in dead_lettered if one.labels.get("reason") != "replayed"]


def exposed_series(target):
    """The values of a target's series, by their labels."""
    series = {}
    for one in parse_metrics(http(f"http://{target}/metrics").text):
        # An empty label is equivalent to no label.
        pairs = {key: text for key, text in one.labels.items() if text}
        for bound in {"le", "quantile"} & pairs.keys():
            # A scrape formats integer bounds as floats.
            pairs[bound] += ".0" if re.fullmatch(r"-?\d+", pairs[bound]) else ""
        series[frozenset({"__name__": one.name, **pairs}.items())] = one.value
    return series


def scraped_series(prometheus, job):
    """The same from Prometheus, without the series and labels that a scrape adds."""
    added = ("job", "instance", "through", "team")
    return {
        frozenset(pair for pair in series["metric"].items() if pair[0] not in added): float(series["value"][1])
        for series in prometheus.query(f'{{job="{job}",__name__!~"up|scrape_.*"}}')
    }


def is_same(one, other):
    return one == other or (math.isnan(one) and math.isnan(other))


def assert_all_scraped(prometheus, target, job):
    """Waits until every series of a target is in Prometheus, with its value if that has not changed."""

    def differences():
        before = exposed_series(target)
        time.sleep(2.5)
        found = scraped_series(prometheus, job)
        after = exposed_series(target)
        lasting = before.keys() & after.keys()
        assert lasting
        steady = {key for key in lasting if is_same(before[key], after[key])}
        steady = {key for key in steady if not CONNECTION_METRICS.search(dict(key)["__name__"])}
        # This series exists only if Prometheus was polled before it was ready.
        not_ready = {("handler", "/-/ready"), ("code", "503")}
        return {
            "missing": [*lasting - found.keys()][:5],
            "wrong": [key for key in steady & found.keys() if not is_same(found[key], before[key])][:5],
            "not exposed": [key for key in found.keys() - before.keys() - after.keys() if not not_ready <= key][:5],
        }

    wait_until(lambda: not any(differences().values()), f"Prometheus has the job {job}", 150, details=differences)


def test_scraped_series_of_all_types(prometheus, node):
    types = set()
    for job, target in ("scraped", prometheus.address), ("node", node.environment["EXPORTER"]):
        assert_all_scraped(prometheus, target, job)
        types.update(re.findall(r"(?m)^# TYPE \S+ (\w+)", http(f"http://{target}/metrics").text))
    assert {"counter", "gauge", "histogram", "summary"} <= types


@pytest.mark.needs(*(["dockerd"] if IS_ROOT else []))
@pytest.mark.skipif(not IS_ROOT, reason="dockerd needs root")
def test_container_is_discovered_and_its_series_end_with_it(module_testbed, prometheus, node):
    target = node.environment["CONTAINER"]
    try:
        engine = Engine(module_testbed)
        engine.run(shutil.which("prometheus-node-exporter"), exporter_flags(target), {"team": "check"})
    except EngineError as error:
        pytest.skip(f"Docker cannot run a container: {error}")

    assert_all_scraped(prometheus, target, "docker")
    up = 'up{job="docker",team="check"}'
    assert prometheus.query(up), "the container's label is missing"
    engine.stop()
    wait_until(lambda: not prometheus.query(up), "the container's series end")
