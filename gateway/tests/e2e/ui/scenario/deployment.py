"""Three clustered nodes with their targets, clients and backends."""

import functools
import itertools
import json
import string
import subprocess
import time
import urllib.error
from collections import Counter
from pathlib import Path
from typing import Any

from aggregation.servers import Testbed, call, wait_until
from backends import Backend, ScrapeTarget
from plan import BACKENDS, TENANTS, Labels, ScenarioPlan, render_selector
from ports import free_ports

MASK_BLOCK = r"""loki.process "mask" {
	forward_to = [loki.write.both.receiver]

	stage.replace {
		expression = "password: (\\S+)"
		replace    = "masked"
	}
}"""

# A label of every discovered target, whose value the pages hide.
TOKEN_LABEL, TOKEN = "__meta_consul_service_metadata_api_token", "CANARY-a1b2c3"


def render_target(target: Labels) -> str:
    labels = {**target, "__param_module": target["pod"], TOKEN_LABEL: TOKEN}
    labels["__address__"] = labels.pop("instance")
    return render_selector(labels)


class ClusterNode:
    def __init__(self, testbed: Testbed, name: str) -> None:
        self.testbed = testbed
        self.name = name
        self.admin_port, self.peer_port, self.loki_port, self.otlp_port = free_ports(4)
        self.address = f"127.0.0.1:{self.admin_port}"
        self.url = f"http://{self.address}"
        # The log lines that this node has acknowledged, and those that it has refused, by tenant.
        self.accepted: Counter[str] = Counter()
        self.refused: Counter[str] = Counter()

    def start(self, members: list["ClusterNode"]) -> None:
        self.process = self.testbed.spawn(self.name, [
            "env", f"NODE={self.name}", f"LOKI_PORT={self.loki_port}", f"OTLP_PORT={self.otlp_port}",
            self.testbed.corten, "run", "config.alloy", f"--storage.path={self.name}",
            f"--server.http.listen-addr={self.address}", "--cluster.enabled", "--cluster.key-file=key",
            f"--cluster.node-name={self.name}", f"--cluster.listen-addr={self.address}",
            f"--cluster.advertise-address={self.address}", f"--cluster.peer-listen-addr=127.0.0.1:{self.peer_port}",
            f"--cluster.join-addresses={','.join(member.address for member in members)}",
            "--cluster.balance-interval=0s",  # Live shows one node, so targets must not move.
        ])  # fmt: skip

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def get_json(self, path: str) -> Any:
        return json.loads(call(self.admin_port, path))

    def command(self, *arguments: str) -> list[str]:
        return [self.testbed.corten, *arguments, f"--server={self.address}"]

    def push(self, port: int, path: str, tenant: str, body: object, line_count: int) -> bool:
        """Returns whether the node has accepted the request."""
        try:
            call(port, path, json.dumps(body).encode(), {"Content-Type": "application/json", "X-Scope-OrgID": tenant})
        except urllib.error.HTTPError as error:
            if error.code not in (429, 503):
                raise
            self.refused[tenant] += line_count
            return False
        self.accepted[tenant] += line_count
        return True

    def push_otlp(self, tenant: str, lines: list[str], service: str = "checkout") -> bool:
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}
        records = [{"body": {"stringValue": line}} for line in lines]
        body = {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]}
        return self.push(self.otlp_port, "/v1/logs", tenant, body, len(lines))

    def push_loki(self, tenant: str, entries: list[tuple[Labels, str]]) -> bool:
        streams = [{"stream": labels, "values": [[str(time.time_ns()), line]]} for labels, line in entries]
        return self.push(self.loki_port, "/loki/api/v1/push", tenant, {"streams": streams}, len(entries))


class Deployment:
    def __init__(self, testbed: Testbed, plan: ScenarioPlan) -> None:
        self.testbed = testbed
        self.plan = plan
        self.backends = [Backend(testbed, name) for name in BACKENDS]
        self.targets = {target["pod"]: ScrapeTarget(plan.exposed_series(target)) for target in plan.targets}
        for target in plan.targets:
            target["instance"] = self.targets[target["pod"]].address
        self.nodes = [ClusterNode(testbed, f"node-{letter}") for letter in "abc"]
        self.next_nodes = itertools.cycle(self.nodes)
        self.line_numbers = itertools.count()
        self.mask_block = MASK_BLOCK
        self.queue_bytes = "1GiB"
        self.is_scraping = False

        (testbed.directory / "key").write_bytes(subprocess.check_output([testbed.corten, "cluster", "key"]))
        self.write_config()
        for node in self.nodes:
            node.start(self.nodes)
        self.wait_for_members()

    def wait_for_members(self) -> None:
        wait_until("all nodes are active", lambda: all(
            node.get_json("/api/v0/status").get("members") == {"active": 3, "all": 3} for node in self.nodes
        ))  # fmt: skip

    def write_config(self) -> None:
        plan = self.plan
        targets = [render_target(target) for target in plan.targets if self.is_scraping]
        values = {"targets": ", ".join(targets), "mask_block": self.mask_block, "queue_bytes": self.queue_bytes}
        for name in ["target_rules", "series_rules", "aggregation_rules", "stream_rules"]:
            values[name] = "".join(rule.render("rule") for rule in getattr(plan, name))
        for backend in self.backends:
            rules = plan.write_rules[backend.name]
            values[backend.name] = backend.url
            values[f"{backend.name}_rules"] = "".join(rule.render("write_relabel_config") for rule in rules)
        template = string.Template(Path(__file__).with_name("config.alloy").read_text())
        (self.testbed.directory / "config.alloy").write_text(template.substitute(values))

    def reload(self) -> None:
        self.write_config()
        for node in self.nodes:
            call(node.admin_port, "/-/reload", b"")

    def new_lines(self, prefix: str, count: int) -> list[str]:
        return [f"{prefix}-{next(self.line_numbers)}" for _ in range(count)]

    def push_streams(self) -> None:
        """Sends one line of every log stream, with a password that the configuration masks."""
        for tenant in TENANTS:
            streams = [stream for stream in self.plan.streams if stream["team"] == tenant]
            entries = [(stream, f"line-{next(self.line_numbers)} password: hunter2") for stream in streams]
            node = next(self.next_nodes)
            wait_until("the log streams are accepted", functools.partial(node.push_loki, tenant, entries))

    def scraper_of(self, target: Labels) -> ClusterNode:
        return next(node for node in self.nodes if node.name == self.targets[target["pod"]].scrapers[-1])
