"""Checks the mixin's alert rules and dashboard queries in Prometheus, on a gateway whose backend is down.

Usage: mixin.py CORTEN
"""

import json
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

from check import PATIENCE, free

MIXIN = Path(__file__).resolve().parents[4] / "examples" / "mixin"

CONFIGURATION = """
prometheus.exporter.self "default" { }

prometheus.scrape "default" {
	targets         = prometheus.exporter.self.default.targets
	scrape_interval = "1s"
	scrape_timeout  = "1s"
	forward_to      = [prometheus.remote_write.away.receiver]
}

prometheus.remote_write "away" {
	endpoint {
		url = "http://AWAY/"
	}
}
"""

# This test causes none of the events that these panels show.
EMPTY = {"Refused", "Dropped", "Dead letters", "Forwarded to other nodes"}


def panels():
    """The title and a query of each panel, as Grafana sends it."""
    for file in sorted((MIXIN / "dashboards").glob("*.json")):
        for panel in json.loads(file.read_text())["panels"]:
            for target in panel["targets"]:
                query = target["expr"].replace("$__rate_interval", "10s").replace("$job", "corten")
                yield panel["title"], query.replace("$instance", ".*")


def unanswered(prometheus):
    """Returns the queries without a result. An invalid query raises an error."""
    for title, query in panels():
        with urllib.request.urlopen(f"http://{prometheus}/api/v1/query?{urllib.parse.urlencode({'query': query})}") as answer:
            if not json.load(answer)["data"]["result"] and title not in EMPTY:
                yield f"{title}: {query}"


def main(corten):
    subprocess.run(["promtool", "test", "rules", MIXIN / "alerts.test.yaml"], check=True)
    admin, peer, prometheus, away = (f"127.0.0.1:{free()}" for _ in range(4))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "config.alloy").write_text(CONFIGURATION.replace("AWAY", away))
        (folder / "key").write_bytes(subprocess.check_output([corten, "cluster", "key"]))
        scrape = {"job_name": "corten", "scrape_interval": "1s", "static_configs": [{"targets": [admin]}]}
        (folder / "prometheus.yml").write_text(json.dumps({"rule_files": [str(MIXIN / "alerts.yaml")], "scrape_configs": [scrape]}))
        cluster = ["--cluster.enabled", "--cluster.key-file=key", f"--cluster.advertise-address={admin}", f"--cluster.peer-listen-addr={peer}"]
        commands = [
            [corten, "run", "config.alloy", "--storage.path=wal", f"--server.http.listen-addr={admin}", *cluster],
            ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={prometheus}"],
        ]
        running = [subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL) for command in commands]
        try:
            end, left = time.monotonic() + PATIENCE, ["nothing was asked"]
            while left:
                assert time.monotonic() < end, "\n".join(left)
                time.sleep(1)
                try:
                    left = list(unanswered(prometheus))
                except OSError as error:
                    left = [str(error)]
        finally:
            for process in running:
                process.kill()
                process.wait()
    print(f"{len(list(panels()))} passed, 0 failed")


if __name__ == "__main__":
    main(sys.argv[1])
