"""Scrapes and compares expositions in the Prometheus text format."""

import math
import re
from dataclasses import dataclass

from e2e.harness import http
from e2e.harness.node import parse_metrics

SUFFIXES = ("_bucket", "_sum", "_count")


@dataclass
class Exposition:
    """Types by family, and values by metric name and label set."""

    types: dict[str, str]
    metrics: dict[str, dict[frozenset, float]]

    def type_of(self, name):
        families = [name, *(name.removesuffix(suffix) for suffix in SUFFIXES)]
        return next((self.types[family] for family in families if family in self.types), "")

    def value(self, name, /, **labels):
        return self.metrics.get(name, {}).get(frozenset(labels.items()))


def fetch(url, **options):
    """Requests no compression, which would be part of the measured cost of a scrape."""
    return http(url, headers={"Accept": None, "Accept-Encoding": "identity"}, **{"timeout": 20} | options)


def scrape(url, ignored_label="", **query):
    text = fetch(url, params=query).content.decode()
    exposition = Exposition(dict(re.findall(r"(?m)^# TYPE (\S+) (.*)$", text)), {})
    seen = set()
    for sample in parse_metrics(text):
        # An empty label is equivalent to no label.
        labels = frozenset(label for label in sample.labels.items() if label[1])
        assert (sample.name, labels) not in seen, f"duplicate series: {sample}"
        seen.add((sample.name, labels))
        compared = frozenset(label for label in labels if label[0] != ignored_label)
        exposition.metrics.setdefault(sample.name, {})[compared] = sample.value
    return exposition


def is_between(value, first, second, slack):
    if math.isnan(value) or math.isnan(first):
        return math.isnan(value) == math.isnan(first)
    low, high = min(first, second), max(first, second)
    margin = slack * max(abs(low), abs(high), 1)
    return low - margin <= value <= high + margin


def differences(upstream, before, after, slack):
    """Returns the differences from upstream. Corten is scraped once before and once after upstream."""
    found = [f"missing: {name}" for name in sorted(upstream.metrics.keys() - before.metrics.keys())]
    found += [f"only here: {name}" for name in sorted(before.metrics.keys() - upstream.metrics.keys())]
    for name in sorted(upstream.metrics.keys() & before.metrics.keys()):
        if upstream.type_of(name) != before.type_of(name):
            found.append(f"type of {name}: {upstream.type_of(name)} upstream, {before.type_of(name)} here")
        theirs, ours = upstream.metrics[name], before.metrics[name]
        for labels in theirs.keys() ^ ours.keys():
            side = "missing" if labels in theirs else "only here"
            found.append(f"{side}: {name}{dict(sorted(labels))}")
        for labels in theirs.keys() & ours.keys():
            value, first = theirs[labels], ours[labels]
            second = after.metrics.get(name, {}).get(labels, first)
            if not is_between(value, first, second, slack):
                found.append(f"value of {name}{dict(sorted(labels))}: {value} upstream, {first} to {second} here")
    return found


def unexpected(found, known):
    """Returns the differences that match none of the regular expressions in `known`."""
    return [line for line in found if not any(re.search(pattern, line) for pattern in known)]
