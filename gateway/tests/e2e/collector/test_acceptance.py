"""Corten accepts the examples and values in the Collector's modules that the Collector accepts.

The exceptions are the unsupported settings in the migration guide, and Corten must refuse each of those.
The examples come from the Go module cache, so a component that is added to server/main.go needs no other change.
ARGS selects components by name.
"""

import copy
import json
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

import pytest

from e2e.collector.module_examples import EXTENSION_KEYS, list_blocks, list_examples
from e2e.collector.modules import Component, Modules, Setting
from e2e.collector.programs import Programs
from e2e.collector.refusals import GUIDE, Refusal, read_refusals
from e2e.collector.telemetry import Json
from e2e.collector.values import list_values
from e2e.harness.programs import COLLECTOR

pytestmark = [pytest.mark.suite("collector", part="protocols"), pytest.mark.needs(COLLECTOR), pytest.mark.timeout(3600)]

# A value can need other settings, so it is tried in this many examples with and without its key.
CONTEXTS_PER_VALUE = 3


def is_about_profiles(settings: Json) -> bool:
    return any(
        re.match(r"profiles$|profile_", str(key))
        for _, block in list_blocks(settings)
        for key in block
    )


def list_settings(component: Component, examples: list[Json]) -> list[Setting]:
    """Adds the string settings of the examples, because some packages have no schema."""
    settings = {setting.path: setting for setting in component.settings}
    for path, block in list_blocks(examples):
        for key, value in block.items():
            if isinstance(value, str) and "operators" not in path:
                settings.setdefault(
                    (*path, key),
                    Setting((*path, key), "string", False, component.directory),
                )
    return [
        setting for path, setting in settings.items() if not EXTENSION_KEYS & {*path}
    ]


def place_value(
    component: Component, setting: Setting, value: Any, examples: list[Json]
) -> list[Json]:
    """Returns the examples that come closest to having the setting, changed to have the value."""
    *parents, key = setting.path
    blocks = [(path, block) for path, block in list_blocks(examples) if path]
    # A new block starts as a copy of one with its name, which has the required settings.
    templates = {path[-1]: block for path, block in reversed(blocks)}
    # An operation of a certain kind needs the other settings of that kind.
    models = [
        block
        for _, block in blocks
        if key in ("action", "type") and block.get(key) == value
    ]
    lists = {it.path for it in component.settings if it.is_list}

    def insert(block: Json, depth: int) -> None:
        for end in range(depth + 1, len(setting.path)):
            child = copy.deepcopy(templates.get(setting.path[end - 1], {}))
            block[setting.path[end - 1]] = (
                [child] if setting.path[:end] in lists else child
            )
            # Only the block of a policy's type is used.
            if "type" in block:
                block["type"] = setting.path[end - 1]
            block = child
        if models:
            name = {"name": block["name"]} if "name" in block else {}
            block.clear()
            block.update(copy.deepcopy(models[0]) | name)
        # An example's own number is consistent with its other settings.
        if (
            setting.kind != "integer"
            or not isinstance(block.get(key), int)
            or isinstance(value, str)
        ):
            block[key] = [value] if setting.is_list else value

    def place(depth: int, has_key: bool) -> Iterator[Json]:
        for example in examples:
            settings = copy.deepcopy(example)
            for path, block in list_blocks(settings):
                if (
                    path == setting.path[:depth]
                    and (setting.path[depth] in block) == has_key
                ):
                    insert(block, depth)
                    yield settings
                    break

    # An example without the key has no other settings that depend on its old value.
    for depth in range(len(parents), -1, -1):
        if found := [
            *islice(place(depth, False), CONTEXTS_PER_VALUE),
            *islice(place(depth, True), CONTEXTS_PER_VALUE),
        ]:
            return found
    return []


@dataclass
class Comparison:
    programs: Programs
    refusals: list[Refusal]
    used_refusals: set[Refusal] = field(default_factory=set)
    counts: Counter[str] = field(default_factory=Counter)

    def classify(
        self,
        component: Component,
        origin: str,
        settings: Json,
        signals: tuple[str, ...],
    ) -> str:
        """Returns the outcome for settings that the Collector accepts."""
        error = self.programs.find_corten_error(component, settings, signals)
        if error is None:
            return "accepted"
        if is_about_profiles(settings):
            return "refused for profiles"

        if self.programs.fails_at_start(component, settings, signals):
            return "not valid for the Collector"

        for refusal in self.refusals:
            if not refusal.applies_to(component):
                continue
            # Without any settings, the error names the converted argument.
            if refusal.is_missing and (
                not settings or re.search(rf"missing .*\b{refusal.key}\b", error)
            ):
                self.used_refusals.add(refusal)
                return "refused on purpose"
            rest = refusal.remove(settings)
            if refusal.is_missing or rest == settings:
                continue
            other = self.programs.find_corten_error(component, rest, signals)
            # The lines move when a setting is removed.
            if re.sub(r"\d", "", other or "") != re.sub(r"\d", "", error):
                self.used_refusals.add(refusal)
                if other is None or not self.programs.find_signals(component, rest):
                    return "refused on purpose"
                settings, error = rest, other

        print(f"  FAILED: {origin}\n    {json.dumps(settings, default=str)}")
        print("    " + error.strip().replace("\n", "\n    "))
        return "FAILED"

    def try_value(
        self, component: Component, setting: Setting, value: Any, examples: list[Json]
    ) -> str:
        contexts = place_value(component, setting, value, examples)
        if any(
            self.programs.find_corten_error(component, it, component.signals) is None
            for it in contexts
        ):
            return "accepted"
        for settings in contexts:
            if signals := self.programs.find_signals(component, settings):
                return self.classify(
                    component, f"{'.'.join(setting.path)}: {value}", settings, signals
                )
        return "not valid for the Collector"

    def check(self, modules: Modules, component: Component) -> None:
        print(component, flush=True)
        accepted = []
        for example in list_examples(modules, component):
            outcome = "not valid for the Collector"
            if signals := self.programs.find_signals(component, example.settings):
                outcome = self.classify(
                    component, example.origin, example.settings, signals
                )
            self.counts[f"examples {outcome}"] += 1
            if outcome == "accepted":
                accepted.append(example.settings)
        assert accepted, f"both programs must accept an example of the {component}"
        # Otherwise a Collector that cannot start here would excuse every refusal.
        longest = accepted[-1]
        assert not self.programs.fails_at_start(
            component, longest, self.programs.find_signals(component, longest)
        )

        for setting in list_settings(component, accepted):
            for value in list_values(component, setting):
                self.counts[
                    f"values {self.try_value(component, setting, value, accepted)}"
                ] += 1


def test_accepts_what_the_collector_accepts(programs, arguments):
    modules = Modules(programs.collector)
    comparison = Comparison(programs, list(read_refusals()))
    for component in modules.list_components():
        if not arguments or component.names[0] in arguments:
            comparison.check(modules, component)

    counts = comparison.counts
    for outcome, count in sorted(counts.items()):
        print(f"{count:6} {outcome}")
    assert counts["examples accepted"], "no component has such a name"
    assert counts["examples FAILED"] == counts["values FAILED"] == 0
    outdated = set(comparison.refusals) - comparison.used_refusals
    assert arguments or not outdated, f"{GUIDE.name} lists {outdated}, but Corten refused no example or value for it"
