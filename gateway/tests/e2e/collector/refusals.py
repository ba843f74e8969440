"""The settings that Corten refuses on purpose, read from the table in the migration guide."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.collector.modules import Component

GUIDE = Path(__file__).resolve().parents[4] / "docs/migrate/collector.md"
HEADING = "## Unsupported settings"


@dataclass(frozen=True)
class Refusal:
    # Empty if every component is meant.
    components: tuple[str, ...]
    key: str
    # Empty if every value is refused.
    value: str
    # Whether it is the absence of the key that is refused.
    is_missing: bool

    def applies_to(self, component: Component) -> bool:
        return not self.components or component.names[0] in self.components

    def matches(self, key: str, value: Any) -> bool:
        return key == self.key and self.value in ("", value)

    def remove(self, value: Any) -> Any:
        """Returns settings without the refused one, so that it cannot hide another error."""
        if isinstance(value, dict):
            return {
                key: self.remove(it)
                for key, it in value.items()
                if not self.matches(key, it)
            }
        if isinstance(value, list):
            return [
                self.remove(it)
                for it in value
                if not (isinstance(it, dict) and self.matches("type", it.get("type")))
            ]
        return value


def read_refusals() -> Iterator[Refusal]:
    """Reads cells such as "`a`, `b`", "`key: x`, `y`" and "Missing `a`"."""
    section = GUIDE.read_text().split(HEADING)[1].split("\n## ")[0]
    for components, cell in re.findall(r"(?m)^\|(.*?)\|(.*?)\|", section):
        names = tuple(re.findall(r"`(\w+)`", components))
        key = ""
        for named, word in re.findall(r"`(?:(\w+): )?(\w+)`", cell):
            key = named or key
            yield Refusal(names, key or word, word if key else "", "Missing" in cell)
