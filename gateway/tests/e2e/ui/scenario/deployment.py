"""Three clustered nodes with their targets, clients and backends."""

import functools
import itertools
import string
import time
from collections import Counter
from pathlib import Path

from e2e.harness import Cluster, Node, Testbed, http, wait_until
from e2e.ui.scenario.backends import Backend, ScrapeTarget
from e2e.ui.scenario.plan import (
    BACKENDS,
    TENANTS,
    Labels,
    ScenarioPlan,
    render_selector,
)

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


class ClusterNode(Node):
    def __init__(self, testbed: Testbed, name: str, config: Path) -> None:
        # Live shows one node, so targets must not move.
        options = {"flags": {"cluster.balance-interval": "0s"}, "environment": {"NODE": name}}
        super().__init__(testbed.corten, testbed.directory / name, config, ports=["loki", "otlp"], **options)
        self.testbed = testbed
        # The log lines that this node has acknowledged, and those that it has refused, by tenant.
        self.accepted: Counter[str] = Counter()
        self.refused: Counter[str] = Counter()

    def cli(self, *arguments: str) -> list[object]:
        return [self.binary, *arguments, f"--server={self.address}"]

    def push(self, port: int, path: str, tenant: str, body: object, line_count: int) -> bool:
        """Returns whether the node has accepted the request."""
        headers = {"X-Scope-OrgID": tenant}
        response = http(f"http://127.0.0.1:{port}{path}", json=body, headers=headers, check=False, timeout=60)
        assert response.ok or response.status_code in (429, 503), response.text
        (self.accepted if response.ok else self.refused)[tenant] += line_count
        return response.ok

    def push_otlp(self, tenant: str, lines: list[str], service: str = "checkout") -> bool:
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}
        records = [{"body": {"stringValue": line}} for line in lines]
        body = {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]}
        return self.push(self.ports["otlp"], "/v1/logs", tenant, body, len(lines))

    def push_loki(self, tenant: str, entries: list[tuple[Labels, str]]) -> bool:
        streams = [{"stream": labels, "values": [[str(time.time_ns()), line]]} for labels, line in entries]
        return self.push(self.ports["loki"], "/loki/api/v1/push", tenant, {"streams": streams}, len(entries))


class Deployment:
    def __init__(self, testbed: Testbed, plan: ScenarioPlan) -> None:
        self.testbed = testbed
        self.plan = plan
        self.backends = [Backend(testbed, name) for name in BACKENDS]
        self.targets = {it["pod"]: ScrapeTarget(testbed, plan.exposed_series(it)) for it in plan.targets}
        for target in plan.targets:
            target["instance"] = self.targets[target["pod"]].address
        self.config = testbed.directory / "config.alloy"
        self.nodes = [testbed.adopt(ClusterNode(testbed, f"node-{it}", self.config), start=False) for it in "abc"]
        self.next_nodes = itertools.cycle(self.nodes)
        self.line_numbers = itertools.count()
        self.mask_block = MASK_BLOCK
        self.queue_bytes = "1GiB"
        self.is_scraping = False

        self.write_config()
        Cluster(self.nodes, testbed.directory / "key").start()
        self.wait_for_members()

    def wait_for_members(self) -> None:
        def members() -> list[dict[str, int]]:
            return [node.request("/api/v0/status").json().get("members") for node in self.nodes]

        wait_until(lambda: members() == [{"active": 3, "all": 3}] * 3, "all nodes are active", 180, details=members)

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
        self.config.write_text(template.substitute(values))

    def reload(self) -> None:
        self.write_config()
        for node in self.nodes:
            node.request("/-/reload", method="POST", timeout=60)

    def new_lines(self, prefix: str, count: int) -> list[str]:
        return [f"{prefix}-{next(self.line_numbers)}" for _ in range(count)]

    def push_streams(self) -> None:
        """Sends one line of every log stream, with a password that the configuration masks."""
        for tenant in TENANTS:
            streams = [stream for stream in self.plan.streams if stream["team"] == tenant]
            entries = [(stream, f"line-{next(self.line_numbers)} password: hunter2") for stream in streams]
            node = next(self.next_nodes)
            wait_until(functools.partial(node.push_loki, tenant, entries), "the log streams are accepted", 180)

    def scraper_of(self, target: Labels) -> ClusterNode:
        return next(node for node in self.nodes if node.name == self.targets[target["pod"]].scrapers[-1])
