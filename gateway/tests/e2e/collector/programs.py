"""Builds a Collector file around one component, and validates it with both programs."""

import contextlib
import functools
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import yaml

from e2e.collector.modules import Component
from e2e.collector.telemetry import Json
from e2e.harness import Process, run, wait_until

READY_MESSAGE = "Everything is ready"

# The other end of each pipeline. The Collector that is compared has no `nop` components.
PEERS: Json = {
    "receivers": {"protocols": {"http": None}},
    "exporters": {"endpoint": "localhost:1"},
}


def build_file(
    component: Component,
    settings: Json,
    signals: Iterable[str],
    peer: str = "otlp/peer",
) -> str:
    name = component.names[0]
    config: Json = {
        section: {peer: {} if peer == "nop" else it} for section, it in PEERS.items()
    }
    config.setdefault(component.section, {})[name] = settings

    pipelines = {}
    for signal in signals:
        ends = {section: [peer] for section in PEERS}
        if component.section == "connectors":
            source, target = signal.split("_to_")
            pipelines[f"{source}/in"] = ends | {"exporters": [name]}
            pipelines[f"{target}/out"] = ends | {"receivers": [name]}
        else:
            pipelines[signal] = ends | {component.section: [name]}
    config["service"] = {"pipelines": pipelines}
    return yaml.dump(config, Dumper=yaml.CSafeDumper, sort_keys=False, width=1 << 20)


@functools.cache
def validate(program: str, file: str, directory: Path) -> str | None:
    """Returns the error, if any. Examples have paths that are relative to their module's directory."""
    command = [program, "validate", "--config=env:CONFIG"]
    result = run(*command, environment={"CONFIG": file}, cwd=directory, timeout=120, check=False)
    return result.stdout + result.stderr if result.returncode else None


@dataclass(frozen=True)
class Programs:
    corten: str
    collector: str
    directory: Path

    def find_signals(self, component: Component, settings: Json) -> tuple[str, ...]:
        """Returns the signals for which the Collector accepts the settings."""

        def accepts(*signals: str) -> bool:
            file = build_file(component, settings, signals)
            return validate(self.collector, file, component.directory) is None

        if accepts(*component.signals):
            return component.signals
        # A processor's matchers can be valid for only some signals. A section for one signal is
        # not checked in the pipelines of the others.
        names_signal = any(re.match("log|metric|span|trace", key) for key in settings)
        if component.section != "processors" or names_signal:
            return ()
        return tuple(filter(accepts, component.signals))

    def fails_at_start(
        self, component: Component, settings: Json, signals: Iterable[str]
    ) -> bool:
        """`validate` does not start components. Only those that open no sockets or files are started."""
        if component.section not in ("processors", "connectors"):
            return False
        command = [
            self.collector,
            "--config=env:CONFIG",
            "--set=receivers::otlp/peer::protocols::http::endpoint=127.0.0.1:0",
            "--set=service::telemetry::metrics::level=none",
        ]
        environment = {"CONFIG": build_file(component, settings, signals)}
        process = Process(command, self.directory / "start.log", environment=environment)
        process.log.unlink(missing_ok=True)
        with contextlib.closing(process.start()):
            wait_until(
                lambda: not process.is_running() or READY_MESSAGE in process.output(),
                "the Collector starts or exits",
                120,
                interval=0.02,
            )
        return READY_MESSAGE not in process.output()

    def find_corten_error(
        self, component: Component, settings: Json, signals: Iterable[str]
    ) -> str | None:
        return validate(
            self.corten, build_file(component, settings, signals), component.directory
        )
