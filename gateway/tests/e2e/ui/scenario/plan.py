"""The targets, log streams and rules of one seed, and a model of what the rules do to a label set."""

import json
import random
import re
from dataclasses import dataclass

Labels = dict[str, str]

# In each pair, the first name is a prefix of the second, so a filter by substring selects too much.
TENANTS = ("team-1", "team-10")
SERVICES = ("shop", "shopping-cart", "api", "auth", "billing", "mail", "search", "stock")

BACKENDS = ("primary", "secondary")
ZONES = ("a", "b", "c")
LEVELS = ("debug", "info", "error")
METRICS = ("requests_total", "errors_total", "retries_total", "queue_depth", "open_files", "workers", "orders_total")
REPORT_METRICS = ("up", "scrape_duration_seconds", "scrape_samples_scraped", "scrape_series_added",
                  "scrape_samples_post_metric_relabeling")  # fmt: skip
TARGET_COUNT = 50

# The largest target exposes these series before all others, beyond the items that Live shows of a batch.
BULK_METRIC, BULK_SERIES = "cache_entries", 340


@dataclass(frozen=True)
class RelabelRule:
    action: str
    source_labels: tuple[str, ...]
    regex: str
    replacement: str = ""

    def apply(self, labels: Labels) -> Labels | None:
        is_match = re.fullmatch(self.regex, ";".join(labels.get(name, "") for name in self.source_labels))
        if self.action == "replace":
            return {**labels, self.source_labels[0]: self.replacement} if is_match else labels
        return labels if bool(is_match) == (self.action == "keep") else None

    def render(self, block: str) -> str:
        arguments: dict[str, object] = {"action": self.action, "source_labels": self.source_labels, "regex": self.regex}
        if self.action == "replace":
            arguments |= {"target_label": self.source_labels[0], "replacement": self.replacement}
        return render_block(block, arguments)


@dataclass(frozen=True)
class AggregationRule:
    metric: str
    without: tuple[str, ...]

    def apply(self, labels: Labels) -> Labels:
        is_match = labels["__name__"] == self.metric
        return {name: value for name, value in labels.items() if not (is_match and name in self.without)}

    def render(self, block: str) -> str:
        metric_type = "counter" if self.metric.endswith("_total") else "gauge"
        return render_block(block, {"match": self.metric, "type": metric_type, "without": self.without})


# The ID of each component that a label set passes, with its rules.
Route = list[tuple[str, list[RelabelRule] | list[AggregationRule]]]


def render_block(name: str, arguments: dict[str, object]) -> str:
    return "\n".join([name + " {", *(f"{key} = {json.dumps(value)}" for key, value in arguments.items()), "}\n"])


def render_selector(labels: Labels) -> str:
    return "{" + ", ".join(f'{name}="{value}"' for name, value in labels.items()) + "}"


def follow_route(route: Route, labels: Labels) -> Labels | None:
    """Returns the labels at the end of the route, or None if a rule drops them."""
    for _, rules in route:
        for rule in rules:
            if (output := rule.apply(labels)) is None:
                return None
            labels = output
    return labels


def find_causes(route: Route, labels: Labels, search: Labels) -> set[tuple[str, int]]:
    """Returns each component and rule number that drops the labels, or changes a searched one."""
    causes = set()
    for component, rules in route:
        for number, rule in enumerate(rules, 1):
            output = rule.apply(labels)
            if output is None or any(output.get(name) != labels.get(name) for name in search):
                causes.add((component, number))
            if output is None:
                return causes
            labels = output
    return causes


class ScenarioPlan:
    def __init__(self, seed: int) -> None:
        self.random = generator = random.Random(seed)
        choose = generator.choice
        self.targets = [
            {"pod": f"pod-{number}", "job": choose(SERVICES), "team": choose(TENANTS), "zone": choose(ZONES)}
            for number in range(TARGET_COUNT)
        ]
        self.largest, *dropped = generator.sample(self.targets, 5)
        self.largest["job"] = "warehouse"
        self.streams = [
            {"app": app, "level": level, "team": team} for app in SERVICES[:3] for level in LEVELS for team in TENANTS
        ]

        self.target_rules = [
            RelabelRule("drop", ("pod",), "|".join(target["pod"] for target in dropped)),
            RelabelRule("drop", ("job", "zone"), f"{choose(SERVICES)};{choose(ZONES)}"),
        ]
        unlisted, partly_dropped, unsent, *aggregated = generator.sample(METRICS, 5)
        allowed = [*(metric for metric in METRICS if metric != unlisted), BULK_METRIC, "up"]
        self.series_rules = [
            RelabelRule("keep", ("__name__",), "|".join(allowed)),
            RelabelRule("drop", ("__name__", "job"), f"{partly_dropped};{choose(SERVICES)}"),
            RelabelRule("replace", ("zone",), choose(ZONES), "east"),
        ]
        self.aggregation_rules = [
            AggregationRule(metric, ("instance", "pod", *choose([(), ("zone",)]))) for metric in aggregated
        ]
        self.write_rules = {
            "primary": [RelabelRule("drop", ("__name__", "team"), f"{choose(allowed[:-2])};{choose(TENANTS)}")],
            "secondary": [
                RelabelRule("drop", ("__name__",), unsent),
                RelabelRule("drop", ("job",), choose(SERVICES)),
            ],
        }
        self.stream_rules = [
            RelabelRule("drop", ("app", "level"), f"{app};{level}")
            for app, level in zip(generator.sample(SERVICES[:3], 2), generator.sample(LEVELS, 2), strict=True)
        ]
        for rules in [self.target_rules, self.series_rules, self.write_rules["secondary"]]:
            generator.shuffle(rules)

    def target_route(self) -> Route:
        return [("discovery.relabel.pods", self.target_rules)]

    def series_route(self, backend: str) -> Route:
        return [
            ("prometheus.relabel.trim", self.series_rules),
            ("prometheus.aggregate.pods", self.aggregation_rules),
            (f"prometheus.remote_write.{backend}", self.write_rules[backend]),
        ]

    def stream_route(self) -> Route:
        return [("loki.relabel.trim", self.stream_rules)]

    def scraped_targets(self) -> list[Labels]:
        return [target for target in self.targets if follow_route(self.target_route(), target)]

    def exposed_series(self, target: Labels) -> list[Labels]:
        bulk_count = BULK_SERIES if target is self.largest else 0
        bulk = [{"__name__": BULK_METRIC, "shard": str(shard)} for shard in range(bulk_count)]
        return bulk + [{"__name__": metric} for metric in METRICS]

    def scraped_series(self) -> list[Labels]:
        return [
            {**series, **target}
            for target in self.scraped_targets()
            for series in self.exposed_series(target) + [{"__name__": metric} for metric in REPORT_METRICS]
        ]
