"""Checks that a setting which a Collector file omits gets the value that `otelcol print-config` shows.

Usage: defaults.py CORTEN COLLECTOR
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

from telemetry import Json

URL = {"endpoint": "http://localhost:1"}

# The section, type and required settings of each component.
COMPONENTS: list[tuple[str, str, Json]] = [
    ("receivers", "otlp", {"protocols": {"grpc": None, "http": None}}),
    ("receivers", "file_log", {"include": ["app.log"]}),
    (
        "receivers",
        "syslog",
        {"protocol": "rfc5424", "tcp": {"listen_address": "localhost:1"}},
    ),
    *[("receivers", name, {}) for name in ("journald", "statsd", "zipkin")],
    ("processors", "memory_limiter", {"check_interval": "1s", "limit_mib": 100}),
    *[
        ("processors", name, {})
        for name in (
            "batch",
            "cumulativetodelta",
            "deltatocumulative",
            "filter",
            "metricstarttime",
        )
    ],
    *[
        ("processors", name, {})
        for name in ("probabilistic_sampler", "redaction", "tail_sampling", "transform")
    ],
    ("connectors", "span_metrics", {}),
    ("exporters", "otlp_grpc", URL),
    ("exporters", "otlp_http", URL),
    ("exporters", "prometheus", {"endpoint": "localhost:1"}),
    ("exporters", "prometheus_remote_write", URL),
]
SIGNALS = {
    "file_log": "logs",
    "journald": "logs",
    "syslog": "logs",
    "span_metrics": "traces",
    "zipkin": "traces",
}

# Printed values that are Go's internal state, and that nobody writes in a file.
INTERNAL = {"id", "type", "initial_value"}

# Names that unrelated blocks share, so that the reference does not identify their default.
AMBIGUOUS = {"enabled", "log"}

# Intended differences, by the name of the argument.
KNOWN = {
    "max_elapsed_time": "queued data is retried for as long as there is space",
    "fingerprint_size": "Corten identifies files differently",
    "write_buffer_size": "it does not affect the data",
    "aggregation_temporality": "the argument has shorter names for the same values",
    "observer_type": "without a mapping, all types become gauges",
    "statsd_type": "without a mapping, all types become gauges",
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


def run(*command: str, stdin: str = "") -> str:
    result = subprocess.run(
        command, input=stdin, capture_output=True, text=True, check=False
    )
    if result.returncode:
        raise RuntimeError(result.stderr)
    return result.stdout


def build_file(section: str, name: str, settings: Json) -> str:
    config: Json = {"receivers": {"nop": {}}, "exporters": {"nop": {}}}
    config[section] = {name: settings}
    pipeline = {
        key: list(components)
        for key, components in config.items()
        if key != "connectors"
    }
    pipelines = {SIGNALS.get(name, "metrics"): pipeline}
    if section == "connectors":
        pipelines["metrics"] = pipeline | {"receivers": [name]}
        pipeline["exporters"] = [name]
    return json.dumps(config | {"service": {"pipelines": pipelines}})


def replace_nop(text: str) -> str:
    """`nop` adds no settings to a conversion, but this Collector does not have it."""
    config = json.loads(text.replace('"nop"', '"otlp/other"'))
    for section, settings in [
        ("receivers", {"protocols": {"http": None}}),
        ("exporters", URL),
    ]:
        if "otlp/other" in config[section]:
            config[section]["otlp/other"] = settings
    return json.dumps(config)


def prune(settings: Json) -> Json:
    """Removes the values that stand for an absent setting."""
    pruned = {
        key: prune(value) if isinstance(value, dict) else value
        for key, value in settings.items()
    }
    return {
        key: value
        for key, value in pruned.items()
        if value not in (None, "", [], {}) and key not in INTERNAL
    }


def list_scalars(settings: Json) -> Iterator[tuple[str, Any]]:
    for key, value in settings.items():
        if isinstance(value, dict):
            yield from list_scalars(value)
        elif not isinstance(value, list):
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
        run(corten, "docs", name) for name in re.findall(r'(?m)^([\w.]+) "', converted)
    )
    return {
        (name, normalize(value))
        for name, value in re.findall(r"(?m)^\| `(\w+)` \|.*\| `([^`]*)` \|", pages)
    }


def find_differences(
    corten: str, collector: str, section: str, name: str, required: Json
) -> Iterator[tuple[str, str]]:
    minimal = build_file(section, name, required)
    runnable = replace_nop(minimal)
    output = run(
        collector,
        "print-config",
        "--mode=unredacted",
        "--format=json",
        f"--config=yaml:{runnable}",
    )
    printed = prune(json.loads(output)[section][name])

    converted = run(corten, "convert", "--source-format=otelcol", stdin=minimal)
    implicit = list_arguments(converted)
    explicit = list_arguments(
        run(
            corten,
            "convert",
            "--source-format=otelcol",
            stdin=build_file(section, name, printed),
        )
    )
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
    for key, value in list_scalars(printed):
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


def main(corten: str, collector: str) -> int:
    failures = 0
    for section, name, required in COMPONENTS:
        try:
            differences = sorted(
                find_differences(corten, collector, section, name, required)
            )
        except RuntimeError as error:
            differences = [("the printed configuration", f"is refused: {error}")]

        print(name)
        for key, difference in differences:
            print(
                f"  known: {key}: {KNOWN[key]}"
                if key in KNOWN
                else f"  FAILED: {key} {difference}"
            )
            failures += key not in KNOWN
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
