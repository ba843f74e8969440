"""Parses and compares expositions in Prometheus text format."""

import math
import re
import time
import urllib.error
import urllib.request
from dataclasses import dataclass, field

from ports import free_ports

Labels = frozenset[tuple[str, str]]

SAMPLE = re.compile(r"^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)(?: \d+)?$")
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
SUFFIXES = ("_bucket", "_sum", "_count")


@dataclass
class Exposition:
    """Types by family, and values by series."""

    types: dict[str, str] = field(default_factory=dict)
    values: dict[tuple[str, Labels], float] = field(default_factory=dict)

    @property
    def names(self) -> set[str]:
        """Returns the metric names."""
        return {name for name, _ in self.values}

    def type_of(self, name: str) -> str:
        """The type of the family that a series belongs to."""
        families = [name, *(name.removesuffix(suffix) for suffix in SUFFIXES)]
        return next((self.types[family] for family in families if family in self.types), "")


def parse(text: str) -> Exposition:
    """Parses an exposition."""
    found = Exposition()
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            _, _, name, kind = line.split(" ", 3)
            found.types[name] = kind
        elif line and not line.startswith("#"):
            sample = SAMPLE.match(line)
            assert sample, line
            # An empty label is equivalent to no label.
            labels = frozenset(label for label in LABEL.findall(sample[2] or "") if label[1])
            assert (sample[1], labels) not in found.values, f"twice: {line}"
            found.values[sample[1], labels] = float(sample[3])
    return found


def scrape(url: str) -> Exposition:
    """Scrapes a URL."""
    with urllib.request.urlopen(url, timeout=20) as answer:
        return parse(answer.read().decode())


def free_port() -> int:
    """Returns an unused port."""
    return free_ports(1)[0]


def wait_for(url: str, seconds: float = 60) -> None:
    """Waits until the URL responds with any status."""
    end = time.monotonic() + seconds
    while True:
        try:
            urllib.request.urlopen(url, timeout=5).close()
            return
        except urllib.error.HTTPError:
            return
        except OSError:
            if time.monotonic() > end:
                raise
            time.sleep(0.1)


def unexpected(found: list[str], known: tuple[str, ...]) -> list[str]:
    """Returns the differences that match none of the known ones."""
    return [line for line in found if not any(re.search(pattern, line) for pattern in known)]


def tell(found: list[str], known: tuple[str, ...], theirs: Exposition) -> int:
    """Prints the unexpected differences and returns the exit status."""
    found = unexpected(found, known)
    print("\n".join(found) or f"nothing differs in {len(theirs.values)} series")
    return int(bool(found))


def between(value: float, first: float, second: float, slack: float) -> bool:
    """Whether a value lies between two others, or near them."""
    if math.isnan(value) or math.isnan(first):
        return math.isnan(value) == math.isnan(first)
    low, high = min(first, second), max(first, second)
    room = slack * max(abs(low), abs(high), 1)
    return low - room <= value <= high + room


def differences(original: Exposition, before: Exposition, after: Exposition, slack: float = 0.02) -> list[str]:
    """Returns the differences from upstream. Corten is scraped once before and once after upstream."""
    found = [f"missing: {name}" for name in sorted(original.names - before.names)]
    found += [f"only here: {name}" for name in sorted(before.names - original.names)]
    for name in sorted(original.names & before.names):
        kinds = original.type_of(name), before.type_of(name)
        if kinds[0] != kinds[1]:
            found.append(f"type of {name}: {kinds[0]} there, {kinds[1]} here")
        theirs = {labels: value for (other, labels), value in original.values.items() if other == name}
        ours = {labels: value for (other, labels), value in before.values.items() if other == name}
        for labels in theirs.keys() ^ ours.keys():
            side = "missing" if labels in theirs else "only here"
            found.append(f"{side}: {name}{dict(sorted(labels))}")
        for labels in theirs.keys() & ours.keys():
            value, first = theirs[labels], ours[labels]
            second = after.values.get((name, labels), first)
            if not between(value, first, second, slack):
                found.append(f"value of {name}{dict(sorted(labels))}: {value} there, {first} to {second} here")
    return found
