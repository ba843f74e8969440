"""Compares `corten cost report` with the samples and series in Prometheus, through a crash and a restart.

Three nodes receive two tenants' series, and send them to one destination as they are, and to another one aggregated
and filtered. Prometheus has no tenants, so each tenant's series have a label with its name. The nodes also scrape
targets, some of whose series `prometheus.tenant` assigns to a third tenant.

Requires only the standard library. Usage: cost_report.py PATH_OF_CORTEN
"""

import http.server
import json
import subprocess
import threading
import time
import urllib.parse

from ports import free_ports
from tier import Server, Tier, get, main, require
from wire import field, label, sample, snappy

SERIES = {"shop": 12_000, "web": 3_000}
TOLERANCE = 0.02
TARGETS = 6
# The series of each target. The scrape adds five more without a tenant, such as `up`.
SCRAPED_SERIES = {"batch": 600, "": 60}

CONFIGURATION = """
tenancy { }

prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  forward_to = [prometheus.remote_write.all.receiver, prometheus.aggregate.pods.receiver]
}

prometheus.scrape "in" {
  targets         = encoding.from_json(`SCRAPE_TARGETS`)
  scrape_interval = "2s"
  scrape_timeout  = "2s"
  clustering { enabled = true }
  forward_to = [prometheus.tenant.teams.receiver]
}

prometheus.tenant "teams" {
  from_label = "team"
  forward_to = [prometheus.remote_write.all.receiver, prometheus.remote_write.reduced.receiver]
}

prometheus.remote_write "all" {
  endpoint { url = "http://" + sys.env("PROMETHEUS") + "/api/v1/write" }
}

prometheus.aggregate "pods" {
  interval = "2s"
  delay    = "1s"
  rule {
    match   = "requests_total"
    type    = "counter"
    without = ["pod"]
  }
  forward_to = [prometheus.remote_write.reduced.receiver]
}

prometheus.remote_write "reduced" {
  endpoint {
    url = "http://127.0.0.1:REDUCED_PORT/api/v1/write"
    write_relabel_config {
      source_labels = ["__name__"]
      regex         = "unused"
      action        = "drop"
    }
  }
}
"""


def build_request(tenant: str, value: int) -> tuple[str, dict[str, str], bytes]:
    now = sample(value, time.time_ns() // 1_000_000)
    series = (
        label("__name__", ["requests_total", "unused", "load"][n % 3])
        + label("instance", str(n // 300))
        + label("path", str(n // 30))
        + label("pod", str(n))
        + label("team", tenant)
        for n in range(SERIES[tenant])
    )
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy", "X-Scope-OrgID": tenant}
    return "/api/v1/metrics/write", headers, snappy(b"".join(field(1, labels + now) for labels in series))


class TargetHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        lines = (
            f'{["load", "unused"][n % 2]}{{pod="{n}",team="{tenant}"}} 1\n'
            for tenant, count in SCRAPED_SERIES.items()
            for n in range(count)
        )
        body = "".join(lines).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def count_stored(prometheus: Server, tenant: str, until: float) -> tuple[int, int]:
    """The tenant's samples and series."""
    query = urllib.parse.urlencode({"query": f'{{__name__=~".+",team="{tenant}"}}[1h]', "time": until})
    result = json.loads(get(prometheus.port, f"/api/v1/query?{query}"))["data"]["result"]
    return sum(len(series["values"]) for series in result), len(result)


class CostReport(Tier):
    def __init__(self, corten, directory):
        super().__init__(corten, directory)
        self.corten, self.rounds = corten, 0
        (port,) = free_ports(1)
        command = [
            "prometheus",
            f"--config.file={directory}/prometheus.yml",
            f"--storage.tsdb.path={directory}/reduced",
            f"--web.listen-address=127.0.0.1:{port}",
            "--web.enable-remote-write-receiver",
        ]
        self.reduced = Server(command, port, directory / "reduced.log")

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), TargetHandler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        targets = [{"__address__": f"127.0.0.1:{server.server_port}", "instance": str(n)} for n in range(TARGETS)]
        configuration = CONFIGURATION.replace("REDUCED_PORT", str(port)).replace("SCRAPE_TARGETS", json.dumps(targets))
        (directory / "config.alloy").write_text(configuration)

    def send(self, rounds: int) -> None:
        for _ in range(rounds):
            self.rounds += 1
            for tenant in SERIES:
                request = build_request(tenant, self.rounds)
                require("a request is accepted", lambda request=request: self.clients["written"].send(*request))
            time.sleep(1)

    def run_report(self, *flags: str) -> str:
        command = [self.corten, "cost", "report", f"--server=127.0.0.1:{self.nodes[0].port}", *flags]
        return subprocess.check_output(command, text=True)

    def find_differences(self) -> list[str]:
        backends = {"prometheus.remote_write.all": self.prometheus, "prometheus.remote_write.reduced": self.reduced}
        rows = json.loads(self.run_report("--format=json"))["rows"]
        expected = [(tenant, name) for tenant in sorted(SERIES | SCRAPED_SERIES) for name in backends]
        assert [(row["tenant"], row["destination"]) for row in rows] == expected, rows
        # The scrapes continue, so the backends are read at the time of the report.
        now = time.time()

        differences = []
        for row in rows:
            tenant = row["tenant"]
            samples, series = count_stored(backends[row["destination"]], tenant, now)
            if tenant in SERIES:
                received = self.rounds * SERIES[tenant], SERIES[tenant]
            else:
                received = count_stored(self.prometheus, tenant, now)
            for column, actual in [
                ("received_items", received[0]),
                ("received_series", received[1]),
                ("sent_items", samples),
                ("sent_series", series),
            ]:
                line = f"{tenant} {row['destination']}: {column} is {row[column]}, and should be {actual}"
                print(line)
                if abs(row[column] - actual) > TOLERANCE * actual:
                    differences.append(line)
        return differences

    def wait_for_members(self) -> None:
        members = "corten_cluster_ring_members"
        require("all nodes are on the ring", lambda: all(it.metric(members) == len(self.nodes) for it in self.nodes))

    def wait_for_delivery(self) -> None:
        time.sleep(5)  # The last aggregation interval ends.
        queued = 'corten_queue_items{component="prometheus.remote_write'
        require("the queues are empty", lambda: not any(node.metric(queued) for node in self.nodes))

    def check(self):
        try:
            for server in [self.prometheus, self.reduced, *self.nodes]:
                server.start()
            self.wait_for_members()
            for node, stop in [(self.nodes[1], Server.kill), (self.nodes[2], Server.stop)]:
                self.send(8)
                stop(node)
                node.start()
                self.wait_for_members()
            self.send(8)
            self.wait_for_delivery()
            # A scrape that is in flight has been received, but is not stored yet.
            for _ in range(5):
                if not (differences := self.find_differences()):
                    break
                time.sleep(1)
            print(self.run_report())
            if differences:
                raise SystemExit("\n".join(["the report differs from Prometheus:", *differences]))
        finally:
            self.reduced.kill()


if __name__ == "__main__":
    main(CostReport)
