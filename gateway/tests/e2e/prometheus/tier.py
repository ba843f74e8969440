"""Checks that three clustered gateways store every sample in a Prometheus with default settings.

Remote write and OTLP clients send to the nodes in turn, and the nodes share a set of scrape targets. The nodes are
restarted one by one while Prometheus is down, and again while it catches up. Prometheus has no out-of-order window,
so it rejects any sample that another node has overtaken.

Requires only the standard library. Usage: tier.py PATH_OF_CORTEN
"""

import collections
import http.client
import http.server
import itertools
import json
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from ports import free_ports
from wire import field, label, sample, snappy

NODES = 3
SERIES = 24  # for each of remote write, OTLP and scraping
SEND_INTERVAL = 0.1  # seconds
TIMEOUT = 120  # seconds, for each step

CONFIGURATION = """
prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  clustering { enabled = true }
  forward_to = [prometheus.remote_write.out.receiver]
}

otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
  clustering { enabled = true }
  output { metrics = [otelcol.exporter.prometheus.out.input] }
}

otelcol.exporter.prometheus "out" {
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.scrape "in" {
  targets         = encoding.from_json(sys.env("TARGETS"))
  scrape_interval = "2s"
  scrape_timeout  = "2s"
  clustering { enabled = true }
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.remote_write "out" {
  endpoint { url = "http://" + sys.env("PROMETHEUS") + "/api/v1/write" }
}
"""


def get(port, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
        return response.read().decode()


def wait_until(condition):
    """Returns whether the condition became true before the timeout."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.25)
    return True


def require(description, condition):
    if not wait_until(condition):
        raise SystemExit(f"timed out waiting until {description}")


class Server:
    """A process with a readiness endpoint."""

    def __init__(self, command, port, log, environment=None):
        self.command, self.port, self.log, self.environment = command, port, log, environment
        self.process = None

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, env=self.environment)
        require(f"{self.log.stem} is ready", self.is_ready)

    def is_ready(self):
        if self.process.poll() is not None:
            raise SystemExit(f"{self.log.stem} exited with {self.process.returncode}")
        try:
            get(self.port, "/-/ready")
        except OSError:
            return False
        return True

    def stop(self):
        self.process.terminate()
        if self.process.wait(TIMEOUT) != 0:
            raise SystemExit(f"{self.log.stem} exited with {self.process.returncode}")

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def metric(self, prefix):
        lines = get(self.port, "/metrics").splitlines()
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith(prefix))


class Targets(http.server.ThreadingHTTPServer):
    """One target per path. Its only sample is the number of scrapes before this one."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), TargetHandler)
        self.scrapes, self.lock = [0] * SERIES, threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def as_json(self):
        address = f"127.0.0.1:{self.server_port}"
        return json.dumps(
            [{"__address__": address, "__metrics_path__": f"/{n}", "instance": str(n)} for n in range(SERIES)]
        )


class TargetHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        target = int(self.path[1:])
        with self.server.lock:
            body = f"scraped {self.server.scrapes[target]}\n".encode()
            self.server.scrapes[target] += 1
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def remote_write_request(value, milliseconds):
    series = (
        field(1, label("__name__", "written") + label("instance", str(n)) + sample(value, milliseconds))
        for n in range(SERIES)
    )
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    return "/api/v1/metrics/write", headers, snappy(b"".join(series))


def otlp_request(value, milliseconds):
    point = {"timeUnixNano": str(milliseconds * 1_000_000), "asDouble": value}
    resources = [
        {
            "resource": {
                "attributes": [
                    {"key": "service.name", "value": {"stringValue": "shop"}},
                    {"key": "service.instance.id", "value": {"stringValue": str(n)}},
                    {"key": "host.name", "value": {"stringValue": "host"}},
                ]
            },
            "scopeMetrics": [{"metrics": [{"name": "exported", "gauge": {"dataPoints": [point]}}]}],
        }
        for n in range(SERIES)
    ]
    return "/v1/metrics", {"Content-Type": "application/json"}, json.dumps({"resourceMetrics": resources}).encode()


class Client:
    """Sends the values 0, 1, 2... for every series. Each attempt goes to the next node, as through a load balancer."""

    def __init__(self, ports, build_request):
        self.ports, self.build_request = itertools.cycle(ports), build_request
        self.acknowledged = 0

    def run(self, stop):
        while not stop.wait(SEND_INTERVAL):
            request = self.build_request(self.acknowledged, time.time_ns() // 1_000_000)
            require("a request is accepted", lambda request=request: stop.is_set() or self.send(*request))

    def send(self, path, headers, body):
        request = urllib.request.Request(f"http://127.0.0.1:{next(self.ports)}{path}", body, headers)
        try:
            urllib.request.urlopen(request, timeout=TIMEOUT).close()
        except urllib.error.HTTPError as error:
            if error.code < 500 and error.code != 429:
                raise
            return False
        except (OSError, http.client.HTTPException):
            return False
        self.acknowledged += 1
        return True


def stored_values(prometheus, name):
    """The values that Prometheus has stored, by instance."""
    query = urllib.parse.urlencode({"query": f"{name}[1h]"})
    values = collections.defaultdict(list)
    for series in json.loads(get(prometheus.port, f"/api/v1/query?{query}"))["data"]["result"]:
        values[int(series["metric"]["instance"])] += [int(value) for _, value in series["values"]]
    return values


def missing_samples(prometheus, expected, interrupted):
    """Counts the missing samples of each metric, given how many values each of its series must have."""
    up, missing = stored_values(prometheus, "up"), {}
    for name, counts in expected.items():
        stored, missing[name] = stored_values(prometheus, name), 0
        for instance, count in enumerate(counts):
            # On a busy host, a scrape can time out although the target has responded.
            failed_scrapes = up[instance].count(0) if name == "scraped" else 0
            required = {value for value in range(count) if (name, instance, value) not in interrupted}
            missing[name] += max(0, len(required - set(stored[instance])) - failed_scrapes)
    return missing


class Tier:
    """Prometheus, the gateways, their targets and their clients."""

    def __init__(self, corten, directory, nodes=NODES):
        port, *ports = free_ports(1 + 4 * nodes)
        admins, peers, writes, otlps = (ports[start::4] for start in range(4))
        (directory / "prometheus.yml").write_text("{}")
        (directory / "config.alloy").write_text(CONFIGURATION)
        (directory / "key").write_bytes(subprocess.check_output([corten, "cluster", "key"]))
        command = [
            "prometheus",
            f"--config.file={directory}/prometheus.yml",
            f"--storage.tsdb.path={directory}/tsdb",
            f"--web.listen-address=127.0.0.1:{port}",
            "--web.enable-remote-write-receiver",
        ]
        self.prometheus = Server(command, port, directory / "prometheus.log")
        self.targets = Targets()
        self.clients = {"written": Client(writes, remote_write_request), "exported": Client(otlps, otlp_request)}
        # The (metric, instance, value) of samples that may have been in flight during a fault.
        self.interrupted = set()
        self.nodes = []
        for n, admin in enumerate(admins):
            command = [
                corten,
                "run",
                f"{directory}/config.alloy",
                f"--storage.path={directory}/node-{n}",
                f"--server.http.listen-addr=127.0.0.1:{admin}",
                "--cluster.enabled",
                f"--cluster.node-name=node-{n}",
                f"--cluster.key-file={directory}/key",
                f"--cluster.listen-addr=127.0.0.1:{admin}",
                f"--cluster.peer-listen-addr=127.0.0.1:{peers[n]}",
                "--cluster.join-addresses=" + ",".join(f"127.0.0.1:{other}" for other in admins),
            ]
            environment = {
                "WRITE_PORT": str(writes[n]),
                "OTLP_PORT": str(otlps[n]),
                "TARGETS": self.targets.as_json(),
                "PROMETHEUS": f"127.0.0.1:{port}",
            }
            self.nodes.append(Server(command, admin, directory / f"node-{n}.log", environment))

    def expected(self):
        """The number of values so far in each series, by metric."""
        pushed = {name: [client.acknowledged] * SERIES for name, client in self.clients.items()}
        return {**pushed, "scraped": list(self.targets.scrapes)}

    def scrapes_at_fault(self) -> list[int]:
        """Includes the requests that a failed node has sent, but that its targets have not counted yet.

        The wait is much shorter than the time after which another node takes over those targets.
        """
        time.sleep(0.5)
        return list(self.targets.scrapes)

    def wait_for_new_samples(self):
        before = self.expected()
        require(
            "every series has a new sample",
            lambda: all(new > old for name, counts in self.expected().items() for new, old in zip(counts, before[name])),
        )

    def restart_nodes(self):
        for node in self.nodes:
            node.stop()
            self.wait_for_new_samples()
            node.start()
            self.wait_for_new_samples()
            print(f"restarted {node.log.stem}", flush=True)

    def apply_faults(self):
        self.wait_for_new_samples()
        self.prometheus.stop()
        print("stopped Prometheus", flush=True)
        self.wait_for_new_samples()
        self.restart_nodes()
        require("every node has a backlog", lambda: all(node.metric("corten_queue_items{") for node in self.nodes))
        self.prometheus.start()
        print("started Prometheus", flush=True)
        self.restart_nodes()

    def check(self):
        for server in [self.prometheus, *self.nodes]:
            server.start()
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(client.run, stop) for client in self.clients.values()]
            try:
                self.apply_faults()
            finally:
                stop.set()
                for client in clients:
                    client.result()
        expected = self.expected()
        wait_until(lambda: not any(missing_samples(self.prometheus, expected, self.interrupted).values()))
        missing = missing_samples(self.prometheus, expected, set())
        for name, counts in expected.items():
            print(f"{name}: {sum(counts) - missing[name]} of {sum(counts)} samples are stored")
        if any(missing_samples(self.prometheus, expected, self.interrupted).values()):
            raise SystemExit("samples are missing")


def main(scenario=Tier):
    directory = pathlib.Path(tempfile.mkdtemp(prefix="corten-tier-"))
    tier = scenario(sys.argv[1], directory)
    try:
        tier.check()
    except BaseException:
        print(f"logs and data are in {directory}", file=sys.stderr)
        raise
    finally:
        for server in [tier.prometheus, *tier.nodes]:
            server.kill()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
