"""Sends samples through the gateway to Prometheus, kills both meanwhile, and queries every sample. Then checks that
every series of the scraped targets arrives, for all metric types.

Requires only the standard library.
"""

import json
import math
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

from engine import CannotStart, Engine
from ports import free_ports
from skip import skip
from wire import exemplar, field, histogram, label, sample, snappy

SERIES = 50
MOMENTS = 60
STEP = 1000  # milliseconds
PATIENCE = 60  # seconds
STALE = struct.unpack("<d", struct.pack("<Q", 0x7FF0000000000002))[0]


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


def free():
    return free_ports(1)[0]


class Process:
    """A process that can be killed and restarted."""

    def __init__(self, command, log, ready):
        self.command, self.log, self.ready = command, log, ready
        self.running = None

    def start(self):
        self.running = subprocess.Popen(self.command, stdout=self.log, stderr=self.log)
        for _ in range(PATIENCE * 10):
            if self.running.poll() is not None:
                raise SystemExit(f"{self.command[0]} ended, see its log")
            try:
                urllib.request.urlopen(self.ready, timeout=2).read()
                return
            except OSError:
                time.sleep(0.1)
        raise SystemExit(f"{self.command[0]} is not ready")

    def kill(self):
        self.running.send_signal(signal.SIGKILL)
        self.running.wait()

    def end(self):
        if self.running and self.running.poll() is None:
            self.running.terminate()
            self.running.wait(PATIENCE)


def send(url, body):
    """Retries until the gateway accepts the request, as a remote write client does."""
    for _ in range(PATIENCE * 10):
        post = urllib.request.Request(url, data=snappy(body), method="POST")
        post.add_header("Content-Type", "application/x-protobuf")
        post.add_header("Content-Encoding", "snappy")
        post.add_header("X-Prometheus-Remote-Write-Version", "0.1.0")
        try:
            with urllib.request.urlopen(post, timeout=10) as answer:
                assert answer.status == 204, answer.status
                return
        except urllib.error.HTTPError as error:
            if error.code < 500:
                raise SystemExit(f"{error.code}: {error.read().decode()}")
        except OSError:
            pass
        time.sleep(0.1)
    raise SystemExit("the gateway takes nothing")


def ask(prometheus, path, **parameters):
    url = f"http://{prometheus}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
    with urllib.request.urlopen(url, timeout=10) as answer:
        return json.load(answer)["data"]


def samples(prometheus, selector, end):
    """The raw samples of the series that a selector finds, by instance."""
    found = ask(prometheus, "query", query=f"{selector}[1h]", time=end)["result"]
    return {
        series["metric"].get("instance", ""): [(round(at * 1000), float(text)) for at, text in series["values"]]
        for series in found
        if "values" in series
    }


# These metrics count the scraper's own connection, so the gateway and this script see different values.
OF_CONNECTIONS = re.compile(r"goroutines|open_fds|sockstat|netstat|filefd|connections")

LINE = re.compile(r"([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)")
PAIR = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
ESCAPES = {"\\n": "\n", '\\"': '"', "\\\\": "\\"}


def expose(target):
    """Returns the values of a target's series and the types of its families."""
    with urllib.request.urlopen(f"http://{target}/metrics", timeout=10) as answer:
        text = answer.read().decode()
    series, types = {}, set()
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            types.add(line.split()[-1])
        elif not line.startswith("#"):
            name, pairs, number = LINE.match(line).groups()
            unescape = lambda text: re.sub(r"\\.", lambda found: ESCAPES[found[0]], text)
            # An empty label is equivalent to no label.
            pairs = {key: unescape(text) for key, text in PAIR.findall(pairs or "") if text}
            for bound in {"le", "quantile"} & pairs.keys():
                # A scrape formats integer bounds as floats.
                pairs[bound] += ".0" if re.fullmatch(r"-?\d+", pairs[bound]) else ""
            series[frozenset({"__name__": name, **pairs}.items())] = float(number)
    return series, types


def expose_soon(target):
    """Like `expose`, but waits for a target that is still starting."""
    for _ in range(PATIENCE * 10):
        try:
            return expose(target)
        except OSError:
            time.sleep(0.1)
    raise SystemExit(f"{target} exposes nothing")


def scraped(prometheus, job):
    """The series of a job as Prometheus has them now, without the labels that a scrape adds."""
    result = ask(prometheus, "query", query=f'{{job="{job}"}}')["result"]
    found = {}
    for series in result:
        labels = series["metric"]
        if labels["__name__"] != "up" and not labels["__name__"].startswith("scrape_"):
            own = {key: text for key, text in labels.items() if key not in ("job", "instance", "through", "team")}
            found[frozenset(own.items())] = float(series["value"][1])
    return found


def compare(prometheus, target, job):
    """Waits until every series of a target is in Prometheus, with its value if that has not changed."""
    for _ in range(PATIENCE):
        before, types = expose_soon(target)
        time.sleep(2.5)
        found = scraped(prometheus, job)
        after, _ = expose(target)
        lasting = {key: number for key, number in before.items() if key in after}
        missing = [key for key in lasting if key not in found]
        same = lambda one, other: one == other or (math.isnan(one) and math.isnan(other))
        steady = {
            key: number
            for key, number in lasting.items()
            if same(number, after[key]) and not OF_CONNECTIONS.search(dict(key)["__name__"])
        }
        wrong = [key for key, number in steady.items() if key in found and not same(found[key], number)]
        # This series exists only if Prometheus happened to be polled before it was ready.
        is_of_start = lambda key: {("handler", "/-/ready"), ("code", "503")} <= key
        other = [key for key in found if key not in before and key not in after and not is_of_start(key)]
        if lasting and not missing and not wrong and not other:
            return len(lasting), types
    raise SystemExit(f"{job}: missing {missing[:5]}, wrong {wrong[:5]}, not exposed {other[:5]}")


def main():
    (corten,) = sys.argv[1:]
    work = tempfile.TemporaryDirectory()
    folder = work.name
    receiver, admin, remote, node, contained = (f"127.0.0.1:{free()}" for _ in range(5))
    with open(f"{folder}/prometheus.yml", "w") as file:
        file.write("global: {}\n")
    with open(f"{folder}/config.alloy", "w") as file:
        file.write(f"""
prometheus.receive_http "in" {{
	http {{
		listen_address = "127.0.0.1"
		listen_port    = {receiver.split(":")[1]}
	}}

	forward_to = [prometheus.remote_write.out.receiver]
}}

prometheus.scrape "given" {{
	targets = [
		{{"__address__" = "{remote}", "job" = "scraped"}},
		{{"__address__" = "{node}", "job" = "node"}},
	]
	scrape_interval = "1s"
	scrape_timeout  = "1s"
	forward_to      = [prometheus.remote_write.out.receiver]
}}

discovery.docker "containers" {{
	host                 = "unix://{folder}/docker.sock"
	host_networking_host = "{contained}"
	refresh_interval     = "1s"
}}

discovery.relabel "containers" {{
	targets = discovery.docker.containers.targets

	rule {{
		source_labels = ["__meta_docker_container_label_team"]
		target_label  = "team"
	}}
}}

prometheus.scrape "containers" {{
	targets         = discovery.relabel.containers.output
	job_name        = "docker"
	scrape_interval = "1s"
	scrape_timeout  = "1s"
	forward_to      = [prometheus.remote_write.out.receiver]
}}

prometheus.remote_write "out" {{
	endpoint {{
		url                    = "http://{remote}/api/v1/write"
		send_native_histograms = true

		queue_config {{
			batch_send_deadline  = "100ms"
			max_samples_per_send = 500
		}}
	}}

	external_labels = {{
		through = "corten",
	}}
}}
""")
    log = open(f"{folder}/log", "w")
    remote_end = Process(
        [
            "prometheus",
            f"--config.file={folder}/prometheus.yml",
            f"--storage.tsdb.path={folder}/tsdb",
            f"--web.listen-address={remote}",
            "--web.enable-remote-write-receiver",
            "--enable-feature=native-histograms,exemplar-storage",
        ],
        log,
        f"http://{remote}/-/ready",
    )
    gateway = Process(
        [
            corten,
            "run",
            f"{folder}/config.alloy",
            f"--server.http.listen-addr={admin}",
            f"--storage.path={folder}/data",
        ],
        log,
        f"http://{admin}/-/ready",
    )
    exporter = Process(
        ["prometheus-node-exporter", "--no-collector.systemd", f"--web.listen-address={node}"],
        log,
        f"http://{node}/metrics",
    )
    try:
        exporter.start()
        check(gateway, remote_end, receiver, admin, remote)
        check_targets(remote, node)
        check_containers(folder, log, remote, contained)
    except BaseException:
        log.flush()
        with open(f"{folder}/log") as file:
            sys.stderr.write("".join(file.readlines()[-60:]))
        raise
    finally:
        gateway.end()
        remote_end.end()
        exporter.end()


def freeze_between_commits(remote_end, remote, moment):
    """Prometheus logs a request's samples, exemplars and histograms separately, so a kill during a commit can lose
    the exemplars of stored samples. It then rejects the retry as out of order."""
    for _ in range(PATIENCE * 10):
        if ask(remote, "query", query=f"histogram_count(check_histogram) == {moment + 1}")["result"]:
            return remote_end.running.send_signal(signal.SIGSTOP)
        time.sleep(0.1)
    raise SystemExit("the first samples did not arrive")


def check(gateway, remote_end, receiver, admin, remote):
    remote_end.start()
    gateway.start()
    base = int(time.time() * 1000) - MOMENTS * STEP
    base -= base % STEP
    kills = 0
    for moment in range(MOMENTS):
        send(f"http://{receiver}/api/v1/metrics/write", request(moment, base))
        if moment == MOMENTS // 12:
            freeze_between_commits(remote_end, remote, moment)
        if moment == MOMENTS // 6:
            # Longer than batch_send_deadline, so that a request is in flight.
            time.sleep(0.3)
            remote_end.kill()  # and the gateway goes on taking samples
        if moment in (MOMENTS // 4, MOMENTS // 2, 3 * MOMENTS // 4):
            gateway.kill()
            gateway.start()
            kills += 1
        if moment == 2 * MOMENTS // 3:
            remote_end.start()
    assert kills == 3

    end = time.time()
    expected = {
        f"host-{number}": [(base + m * STEP, value(number, m)) for m in range(MOMENTS)]
        for number in range(SERIES)
    }
    selector = 'check_value{through="corten"}'
    found = {}
    for _ in range(PATIENCE * 2):
        found = samples(remote, selector, end)
        # The other series can arrive in a later request.
        has_histogram = ask(remote, "query", query=f"histogram_count(check_histogram) == {MOMENTS}", time=end)["result"]
        exemplars = ask(remote, "query_exemplars", query="check_total", start=base / 1000 - 1, end=end)
        has_exemplars = exemplars and len(exemplars[0]["exemplars"]) >= MOMENTS
        if sum(map(len, found.values())) >= SERIES * MOMENTS and has_histogram and has_exemplars:
            break
        time.sleep(0.5)
    for instance, wanted in expected.items():
        got = found.get(instance, [])
        missing = sorted(set(wanted) - set(got))
        other = sorted(set(got) - set(wanted))
        assert not missing and not other and len(got) == len(wanted), (instance, missing, other)

    ended = samples(remote, "check_ends", end)["host-0"]
    assert [at for at, _ in ended] == [base + m * STEP for m in range(MOMENTS // 2)], ended
    at_the_end = (base + (MOMENTS // 2) * STEP) / 1000
    assert not ask(remote, "query", query="check_ends", time=at_the_end)["result"], "it has not ended"

    last = (base + (MOMENTS - 1) * STEP) / 1000
    for function, wanted in (("count", MOMENTS), ("sum", (MOMENTS - 1) * 1.5)):
        query = f"histogram_{function}(check_histogram)"
        result = ask(remote, "query", query=query, time=last)["result"]
        assert math.isclose(float(result[0]["value"][1]), wanted), result

    exemplars = ask(remote, "query_exemplars", query="check_total", start=base / 1000 - 1, end=last + 1)
    traces = {one["labels"]["trace_id"] for one in exemplars[0]["exemplars"]}
    assert traces == {f"trace-{m}" for m in range(MOMENTS)}, sorted(traces)

    metrics = urllib.request.urlopen(f"http://{admin}/metrics", timeout=10).read().decode()
    letters = [
        line
        for line in metrics.splitlines()
        if 'outcome="dead_lettered"' in line and 'reason="replayed"' not in line and not line.endswith(" 0")
    ]
    assert not letters, letters
    print(
        f"{SERIES * MOMENTS} samples, {MOMENTS} histograms, {MOMENTS} exemplars and a series that ends "
        f"are in Prometheus as they were sent, through {kills} kills of the gateway and one of Prometheus"
    )


def check_targets(remote, node):
    seen = set()
    for target, job in ((remote, "scraped"), (node, "node")):
        series, types = compare(remote, target, job)
        seen |= types
        print(f"all {series} series that {job!r} exposes are in Prometheus: {', '.join(sorted(types))}")
    assert {"counter", "gauge", "histogram", "summary"} <= seen, seen


def check_containers(folder, log, remote, contained):
    """Repeats the comparison through `discovery.docker`, if a Docker engine can run."""
    try:
        engine = Engine(folder, log)
    except CannotStart as why:
        skip(f"discovery.docker was not tried against a Docker engine: {why}")
        return
    try:
        program = shutil.which("prometheus-node-exporter")
        arguments = ["--no-collector.systemd", f"--web.listen-address={contained}"]
        engine.run(program, arguments, {"team": "check"})
        series, _ = compare(remote, contained, "docker")
        up = 'up{job="docker",team="check"}'
        assert ask(remote, "query", query=up)["result"], "the container's label is missing"
        engine.stop()
        for _ in range(PATIENCE):
            if not ask(remote, "query", query=up)["result"]:
                break
            time.sleep(1)
        else:
            raise SystemExit("the series of a container that is gone do not end")
        print(f"a container was found, its {series} series are in Prometheus, and ended with it")
    except CannotStart as why:
        skip(f"discovery.docker was not tried against a Docker engine, which runs no container: {why}")
    finally:
        engine.end()


if __name__ == "__main__":
    os.environ["NO_PROXY"] = "127.0.0.1"
    main()
