"""Generates metrics with their samples, a rule for each metric, and queries of it."""

import itertools
import math
import random
from dataclasses import dataclass

from e2e.query_cost.query_commands import (
    format_block,
    format_drop,
    format_label_drop,
    format_label_removal,
)

INTERVAL = 5
# No query reads further back, in seconds.
HISTORY = 80
# The share of the observations in each bucket and those below it, before it is skewed for a series.
BUCKETS = {"0.1": 0.3, "1": 0.7, "10": 0.95, "+Inf": 1.0}
SUFFIXES = {"counter": ["_total"], "gauge": ["_bytes", "_bytes_cached"], "histogram": ["_bucket", "_count", "_sum"]}
# An average is the easiest to get wrong, so it is listed three times.
GAUGE_FUNCTIONS = ["sum", "min", "max", "count", "avg", "avg", "avg"]


@dataclass
class InputSeries:
    """A counter with a constant rate, or a gauge that changes slowly. Times are seconds since the start."""

    labels: dict[str, str]
    scale: float
    is_gauge: bool
    reset_time: float
    phase: float

    def value(self, elapsed: float) -> float:
        if self.is_gauge:
            return self.scale * (1 + 0.3 * math.sin(self.phase + elapsed / 60))
        return self.scale * (elapsed - self.reset_time if elapsed >= self.reset_time else elapsed + 100_000)


class GeneratedMetric:
    """A metric family with one rule. Its name and one of its labels are unique, so no other rule affects it."""

    def __init__(self, number: int, generator: random.Random) -> None:
        self.random = generator
        self.type = generator.choice(["counter", "counter", "gauge", "gauge", "histogram"])
        self.family = f"m{number:04}"
        self.suffixes = SUFFIXES[self.type]
        self.path_label = f"path{number:04}"
        self.label_values = {"instance": ["a", "b"], "zone": ["a", "b"], self.path_label: ["a", "b"]}
        self.removed = self.choose_labels(list(self.label_values), 1)
        self.kept = [label for label in self.label_values if label not in self.removed]
        self.function = generator.choice(GAUGE_FUNCTIONS) if self.type == "gauge" else "sum"
        self.series = self.generate_series()
        # Whether the rule may give two series the same labels.
        self.may_collide = False
        self.rule = self.generate_rule()

    def happens(self, probability: float) -> bool:
        return self.random.random() < probability

    def choose_labels(self, labels: list[str], count_min: int = 0) -> list[str]:
        return self.random.sample(labels, self.random.randint(count_min, len(labels)))

    def generate_series(self) -> list[InputSeries]:
        """Some combinations are missing, so that groups differ in size. Some series lack a label."""
        combinations = [dict(zip(self.label_values, it, strict=True)) for it in itertools.product(*self.label_values.values())]
        label_sets = self.random.sample(combinations, 6)
        if self.happens(0.5):
            label_sets.append({"instance": "a", **self.random.choice([{}, {"zone": "a"}])})

        series = []
        for labels in label_sets:
            scale, skew = 10 ** self.random.uniform(0, 2), self.random.uniform(0.3, 3)
            reset_time = self.random.uniform(10, HISTORY + 20) if self.happens(0.3) else math.inf
            phase = self.random.uniform(0, math.tau)
            members: list[tuple[str, dict[str, str], float]] = [(self.suffixes[0], {}, 1)]
            if self.type == "gauge" and self.happens(0.5):
                members.append((self.suffixes[1], {}, skew))
            if self.type == "histogram":
                members = [("_bucket", {"le": bound}, share**skew) for bound, share in BUCKETS.items()]
                members += [("_count", {}, 1), ("_sum", {}, skew)]
            for suffix, bound, share in members:
                all_labels = {"__name__": self.family + suffix, "job": "generated", **labels, **bound}
                series.append(InputSeries(all_labels, scale * share, self.type == "gauge", reset_time, phase))
        return series

    def generate_matcher(self, labels: list[str]) -> str:
        label = self.random.choice(labels)
        if label == "job":
            return 'job="generated"'
        return label + self.random.choice(['="a"', '="b"', '!="a"', '=~"a|b"', '!~"b"', '=""'])

    def generate_rule(self) -> str:
        names = f"{self.family}({'|'.join(self.suffixes)})"
        if self.happens(0.12):
            return format_drop(self.family + self.random.choice([*self.suffixes, "_.*", "_(sum|count)", "_created"]))
        if self.happens(0.08):
            self.may_collide = True
            return self.random.choice([format_label_removal(names, self.removed[0]), format_label_drop(self.path_label)])

        matchers = [f'__name__=~"{names}"']
        if self.happens(0.4):
            matchers.append(self.generate_matcher(list(self.label_values)))
        arguments: dict[str, object] = {"match": f"{{{', '.join(matchers)}}}", "type": self.type}
        if self.type == "gauge":
            arguments["function"] = self.function
        arguments |= {"by": ["job", *self.kept]} if self.happens(0.4) else {"without": self.removed}
        if self.happens(0.1):
            arguments |= {"suffix": ":combined", "keep_input": self.happens(0.6)}
        elif matchers[-1].startswith(tuple(self.removed)):
            self.may_collide = any(series.labels.keys().isdisjoint(self.removed) for series in self.series)
        return format_block("rule", **arguments)

    def choose_query_labels(self) -> list[str]:
        """Prefers the labels that the rule keeps, because few queries would be accepted otherwise."""
        return list(self.label_values) if self.happens(0.15) else ["job", *self.kept]

    def generate_selector(self, suffix: str, duration: str = "") -> str:
        matchers = [self.generate_matcher(self.choose_query_labels())] if self.happens(0.3) else []
        name = self.family + suffix
        if self.happens(0.12):
            matchers.append(self.random.choice([f'__name__="{name}"', f'__name__=~"{name}.*"']))
            name = ""
        braces = f"{{{', '.join(matchers)}}}" if matchers else ""
        offset = f" offset {self.random.choice([3, 10, 17])}s" if self.happens(0.2) else ""
        return f"{name}{braces}{duration}{offset}"

    def generate_grouping(self, needed: list[str]) -> str:
        if self.happens(0.3):
            ignored = self.choose_labels(list(self.label_values)) if self.happens(0.3) else self.removed
            return f"without ({', '.join(ignored)})"
        labels = ["job", *self.kept] if self.happens(0.3) else self.choose_labels(self.choose_query_labels())
        return f"by ({', '.join(labels + needed)})" if labels + needed else ""

    def generate_reduction(self, suffix: str, grouping: str) -> str:
        """The part of a query that reads the series."""
        duration = f"[{self.random.choice([1, 2, 4, 4, 4, 5, 6, 6, 8, 8]) * INTERVAL}s]"
        instant, ranged = self.generate_selector(suffix), self.generate_selector(suffix, duration)
        if self.type == "gauge":
            usual = [instant, instant, f"({instant})"]
            unusual = [f"{it}({ranged})" for it in ("avg_over_time", "max_over_time", "count_over_time", "delta")]
            unusual += [f"{instant} > 10", f"sqrt({instant})", f"-{instant}"]
        else:
            usual = [f"rate({ranged})", f"increase({ranged})", f"(rate({ranged}))"]
            unusual = [f"{it}({ranged})" for it in ("irate", "resets", "changes", "delta", "max_over_time")]
            unusual += [instant, f"rate({ranged}) > 10", f"rate(({instant})[20s:5s])"]
        inner = self.random.choice(unusual if self.happens(0.12) else usual)
        if self.happens(0.05):
            return inner
        others = ["sum", "min", "max", "avg", "count", "group", "stddev"]
        return f"{self.random.choice(others) if self.happens(0.15) else self.function} {grouping} ({inner})"

    def generate_query(self) -> str:
        """Omits subtraction and thresholds after a sum, which can turn any small difference into a large one."""
        suffix = self.random.choice(self.suffixes)
        grouping = self.generate_grouping(["le"] if suffix == "_bucket" else [])
        one = self.generate_reduction(suffix, grouping)
        if suffix == "_bucket" and self.happens(0.7):
            return f"histogram_quantile({self.random.choice([0.5, 0.9, 0.99])}, {one})"

        other = self.generate_reduction("_count" if suffix == "_sum" else suffix, grouping)
        total = self.generate_reduction(suffix, "")
        return self.random.choice([
            one, one, one, one, f"{one} * 100", f"{one} > 0", f"{one} > bool 0", f"sqrt({one})", f"absent({one})",
            f"max({one})", f"count({one})", f"quantile(0.5, {one})", f"topk(20, {one})", f"scalar({one})",
            f'label_replace({one}, "copy", "$1", "zone", "(.*)")', f"{one} or vector(0)",
            f"avg_over_time(({one})[15s:5s])", f"max_over_time(({one})[10s:3s] offset 5s)",
            f"({one}) / ({other})", f"({one}) + ({other})", f"({one}) and ({other})", f"({one}) unless ({other})",
            f"({one}) / on () group_left () ({total})",
        ])  # fmt: skip
