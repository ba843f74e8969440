"""A setting that a Collector file omits gets the value that `otelcol print-config` shows.

ARGS selects components by name.
"""

import functools
import json
import re
from collections.abc import Iterator
from typing import Any

import pytest

from e2e.collector.module_examples import list_blocks, list_examples
from e2e.collector.modules import Component, KeyPath, Modules
from e2e.collector.programs import Programs, build_file
from e2e.collector.telemetry import Json
from e2e.harness import run
from e2e.harness.programs import COLLECTOR

pytestmark = [pytest.mark.suite("collector", part="protocols"), pytest.mark.needs(COLLECTOR)]

# Printed values that are Go's internal state, and that do not appear in files.
INTERNAL = {"id", "type", "initial_value"}

# Parts that Corten does not have: a debug server, and the counts of profiles.
OMITTED = {"api_server", "profiles"}

# Names that unrelated blocks share, so that the reference does not identify their default.
AMBIGUOUS = {"enabled", "log"}

# Intended differences, by the component and the name of the argument.
KNOWN = {
    ("exceptions", "name"): "the default dimensions are built in",
    ("host_metrics", "collection_interval"): "the reference states the same default in its text",
    ("prometheus", "global_config"): "the section is passed on as text",
    ("prometheus", "metric_name_escaping_scheme"): "the same value follows from the validation scheme",
    ("statsd", "socket_permissions"): "the same mode is written in octal",
    ("statsd", "max_size"): "0 stands for the same size",
    ("syslog", "line_end_pattern"): "a pattern that never matches stands for one message per packet",
    ("otlp_grpc", "max_elapsed_time"): "queued data is retried for as long as there is space",
    ("otlp_http", "max_elapsed_time"): "queued data is retried for as long as there is space",
    ("file_log", "fingerprint_size"): "Corten identifies files differently",
    ("otlp_http", "write_buffer_size"): "it does not affect the data",
    ("span_metrics", "aggregation_temporality"): "the argument has shorter names for the same values",
    ("statsd", "observer_type"): "without a mapping, all types become gauges",
    ("statsd", "statsd_type"): "without a mapping, all types become gauges",
}

UNITS = {
    "ms": 0.001,
    "s": 1,
    "m": 60,
    "h": 3600,
    "B": 1,
    "KiB": 1 << 10,
    "MiB": 1 << 20,
}


@functools.cache
def read_output(*command: str, stdin: str = "") -> str:
    return run(*command, input=stdin).stdout


def prune(settings: Any) -> Any:
    """Removes the values that stand for an absent setting."""
    if isinstance(settings, list):
        return [prune(element) for element in settings]
    if not isinstance(settings, dict):
        return settings
    pruned = {
        key: prune(value)
        for key, value in settings.items()
        if key not in INTERNAL | OMITTED
    }
    return {
        key: value for key, value in pruned.items() if value not in (None, "", [], {})
    }


def merge(printed: Any, written: Any) -> Any:
    """Adds the printed defaults to the settings of an example."""
    if isinstance(printed, dict) and isinstance(written, dict):
        return printed | {
            key: merge(printed.get(key), value) for key, value in written.items()
        }
    if (
        isinstance(printed, list)
        and isinstance(written, list)
        and len(printed) == len(written)
    ):
        return [merge(*pair) for pair in zip(printed, written, strict=True)]
    return printed if written is None else written


def list_defaults(printed: Json, settings: Json) -> Iterator[tuple[str, Any]]:
    """Yields the printed scalars that the example does not set."""
    written = {key for _, block in list_blocks(settings) for key in block}
    for _, block in list_blocks(printed):
        for key, value in block.items():
            if key not in written and not isinstance(value, dict | list):
                yield key, value


def normalize(value: Any) -> str | float:
    text = str(value).strip('`", ')
    quantity = r"([\d.]+)(ms|s|m|h|B|KiB|MiB)?"
    if re.fullmatch(f"(?:{quantity})+", text) and text.count(".") < 2:
        return sum(
            float(number) * UNITS.get(unit, 1)
            for number, unit in re.findall(quantity, text)
        )
    return text.lower()


def list_arguments(converted: str) -> set[tuple[str, str | float]]:
    return {
        (name, normalize(value))
        for name, value in re.findall(r"(?m)^\s*(\w+) += ([^{].*)", converted)
    }


def read_defaults(corten: str, converted: str) -> set[tuple[str, str | float]]:
    """Returns the defaults in the reference of the generated components."""
    pages = "".join(
        read_output(corten, "docs", name) for name in re.findall(r'(?m)^([\w.]+) "', converted)
    )
    return {
        (name, normalize(value))
        for name, value in re.findall(r"(?m)^\| `(\w+)` \|.*\| `([^`]*)` \|", pages)
    }


def choose_examples(
    programs: Programs, modules: Modules, component: Component
) -> Iterator[tuple[Json, tuple[str, ...]]]:
    """Yields the shortest example with each block, because an absent block has no defaults."""
    seen: set[KeyPath] = set()
    for example in list_examples(modules, component):
        settings = example.settings
        blocks = {path for path, _ in list_blocks(settings) if "operators" not in path}
        if blocks <= seen or not (
            signals := programs.find_signals(component, settings)
        ):
            continue
        if programs.find_corten_error(component, settings, signals) is None:
            seen |= blocks
            yield settings, signals
    assert seen, f"both programs must accept an example of the {component}"


def find_differences(
    programs: Programs, component: Component, settings: Json, signals: tuple[str, ...]
) -> Iterator[tuple[str, str]]:
    def convert(source: Json) -> str:
        # `nop` adds no settings to a conversion.
        file = build_file(component, source, signals, "nop")
        return read_output(
            corten, "convert", "--source-format=otelcol", "--bypass-errors", stdin=file
        )

    corten = programs.corten
    output = read_output(
        programs.collector,
        "print-config",
        "--mode=unredacted",
        "--format=json",
        f"--config=yaml:{build_file(component, settings, signals)}",
    )
    printed = prune(json.loads(output)[component.section][component.names[0]] or {})
    # Not every setting is printed.
    complete = merge(printed, settings)
    if error := programs.find_corten_error(component, complete, signals):
        yield "the printed configuration", f"is refused: {error}"

    converted = convert(settings)
    implicit = list_arguments(converted)
    explicit = list_arguments(convert(complete))
    defaults = read_defaults(corten, converted)
    assert defaults, "the reference has no table of arguments"

    # The fields of an object have no row in the reference, and default to zero.
    documented = {key for key, _ in defaults}
    defaults |= {
        (key, 0) for key, value in explicit if value == 0 and key not in documented
    }

    for key, value in (implicit ^ explicit) - defaults:
        yield (
            key,
            f"is {value} only if the file {'omits' if (key, value) in implicit else 'has'} the default",
        )
    for key, value in list_defaults(printed, settings):
        ours = {
            other
            for argument, other in implicit | defaults
            if argument == key and other != ""
        }
        # Durations are printed in nanoseconds.
        theirs = (
            {normalize(value), value / 1e9}
            if isinstance(value, int) and value >= 1e6
            else {normalize(value)}
        )
        if ours and not ours & theirs and key not in AMBIGUOUS:
            yield key, f"defaults to {ours} instead of {value}"


def test_omitted_settings_have_the_defaults_of_the_collector(programs, arguments):
    modules = Modules(programs.collector)
    unknown = []
    for component in modules.list_components():
        if arguments and component.names[0] not in arguments:
            continue
        print(component)
        differences = {
            difference
            for example in choose_examples(programs, modules, component)
            for difference in find_differences(programs, component, *example)
        }
        for key, difference in dict(sorted(differences)).items():
            if reason := KNOWN.get((component.names[0], key)):
                print(f"  known: {key}: {reason}")
            else:
                unknown.append(f"{component}: {key} {difference}")
    assert not unknown, "\n".join(unknown)
