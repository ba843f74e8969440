"""Builds configurations from rules, and runs the commands that take --queries."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from e2e.harness import run

TOLERANCE = 0.1
NODE_FLAGS = {"stability.level": "public-preview"}
# A source that forwards to these feeds both backends.
RECEIVERS = "[prometheus.remote_write.full.receiver, prometheus.aggregate.reduced.receiver]"


def format_pipelines(rules: list[str], full_url: str, reduced_url: str, aggregation_settings: str = "") -> str:
    """Returns a pipeline without rules, and one with these `rule` and `write_relabel_config` blocks."""
    aggregation = "\n".join(rule for rule in rules if rule.startswith("rule"))
    relabelling = "\n".join(rule for rule in rules if not rule.startswith("rule"))
    return f"""
        logging {{ level = "warn" }}
        prometheus.remote_write "full" {{
            endpoint {{ url = "{full_url}" }}
        }}
        prometheus.aggregate "reduced" {{
            {aggregation_settings}
            {aggregation}
            forward_to = [prometheus.remote_write.reduced.receiver]
        }}
        prometheus.remote_write "reduced" {{
            endpoint {{
                url = "{reduced_url}"
                {relabelling}
            }}
        }}
    """


def format_block(name: str, **arguments: object) -> str:
    return f"{name} {{\n" + "".join(f"\t{key} = {json.dumps(value)}\n" for key, value in arguments.items()) + "}"


def format_drop(names: str) -> str:
    return format_block("write_relabel_config", action="drop", source_labels=["__name__"], regex=names)


def format_label_drop(label: str) -> str:
    return format_block("write_relabel_config", action="labeldrop", regex=label)


def format_label_removal(names: str, label: str) -> str:
    return format_block(
        "write_relabel_config", source_labels=["__name__"], regex=names, target_label=label, replacement=""
    )


@dataclass
class SuggestedRules:
    """The output of `corten cost suggest`."""

    blocks: list[str]
    series_before: int
    series_after: int


def parse_suggestions(output: str) -> SuggestedRules:
    totals = re.search(r"Series in all: (\d+) before, (\d+) after", output)
    assert totals, output
    blocks = re.findall(r"(?ms)^(?:rule|write_relabel_config) \{$.*?^\}$", output)
    return SuggestedRules(blocks, int(totals[1]), int(totals[2]))


@dataclass
class ValidationResult:
    """The messages and notes of `corten validate`."""

    errors: str
    warnings: str


def validate(corten: Path, queries: Path, config: str) -> ValidationResult:
    """Fails if the configuration has an error that is unrelated to the queries."""
    process = run(corten, "validate", f"--queries={queries}", "--output=json", "-", input=config, check=False)
    assert process.stdout, process.stderr

    lines: dict[str, list[str]] = {"error": [], "warning": []}
    for diagnostic in json.loads(process.stdout):
        severity, message = diagnostic["severity"], diagnostic["message"]
        assert severity == "warning" or "can change the result of" in message, f"{message}\n{config}"
        lines[severity] += [message, *diagnostic["notes"]]
    assert process.returncode == (1 if lines["error"] else 0), process
    return ValidationResult("\n".join(lines["error"]), "\n".join(lines["warning"]))
