"""Finds the components of a Collector binary and their settings in the Go module cache."""

import functools
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from e2e.collector.telemetry import Json

SECTIONS = ("receivers", "processors", "connectors", "exporters")
CORE = "go.opentelemetry.io/collector"
CONTRIB = "github.com/open-telemetry/opentelemetry-collector-contrib"

# The keys that lead to a setting. Lists add no key.
KeyPath = tuple[str, ...]


@dataclass(frozen=True)
class Setting:
    path: KeyPath
    # A JSON Schema type, or `duration`. For a list, the type of its elements.
    kind: str
    is_list: bool
    # The package that defines the setting.
    directory: Path
    description: str = ""


@dataclass(frozen=True)
class Component:
    section: str
    # The current type, and then the deprecated one.
    names: tuple[str, ...]
    # Such as `logs`, or `traces_to_metrics` for a connector. Profiles are omitted.
    signals: tuple[str, ...]
    directory: Path
    settings: tuple[Setting, ...]

    def __str__(self) -> str:
        return f"{self.names[0]} {self.section[:-1]}"


def read_output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@functools.cache
def read_yaml(path: Path) -> Any:
    return yaml.load(path.read_text(), yaml.CSafeLoader)


class Modules:
    """The OpenTelemetry modules that a binary was built from."""

    def __init__(self, collector: str) -> None:
        self.collector = collector
        cache = Path(read_output("go", "env", "GOMODCACHE").strip())
        build = read_output("go", "version", "-m", collector)
        self.directories = {
            name: cache / f"{name}@{version}"
            for name, version in re.findall(r"(?m)^\tdep\t(\S+)\t(\S+)", build)
            if name.startswith((CORE, CONTRIB))
        }
        # The binary can outlive the module cache.
        if missing := [str(it.relative_to(cache)) for it in self.directories.values() if not it.exists()]:
            read_output("go", "mod", "download", *missing)

    def find_package(self, package: str) -> Path | None:
        owners = [
            name for name in self.directories if f"{package}/".startswith(f"{name}/")
        ]
        if not owners:
            return None
        module = max(owners, key=len)
        return self.directories[module] / package[len(module) + 1 :]

    def list_components(self) -> Iterator[Component]:
        built = yaml.safe_load(read_output(self.collector, "components"))
        sources = {}
        for directory in self.directories.values():
            if (directory / "metadata.yaml").exists():
                metadata = read_yaml(directory / "metadata.yaml")
                section = metadata.get("status", {}).get("class", "") + "s"
                for key in ("type", "deprecated_type"):
                    sources[section, metadata.get(key)] = directory

        for section in SECTIONS:
            for directory in sorted(
                {sources[section, it["name"]] for it in built[section]}
            ):
                yield self.read_component(section, directory)

    def read_component(self, section: str, directory: Path) -> Component:
        metadata = read_yaml(directory / "metadata.yaml")
        names = [
            metadata[key] for key in ("type", "deprecated_type") if key in metadata
        ]
        levels = metadata["status"]["stability"].values()
        signals = [it for level in levels for it in level if "profiles" not in it]

        schema = min(
            directory.rglob("config.schema.yaml"), key=lambda it: len(it.parts)
        )
        root = read_yaml(schema)
        root = root.get("$defs", {}).get("config", root)
        settings = tuple(self.list_settings(root, schema.parent, ()))
        assert settings, f"{schema} has no settings"
        return Component(section, tuple(names), tuple(signals), directory, settings)

    def resolve(self, schema: Json, directory: Path) -> tuple[Json, Path]:
        """Follows a reference such as `name`, `./package.name` or `/package.name`."""
        if "$ref" not in schema:
            return schema, directory
        package, _, name = schema["$ref"].rpartition(".")
        if package.startswith("/"):
            package = (CONTRIB if CONTRIB in str(directory) else CORE) + package
        is_local = not package or package.startswith(".")
        target = directory / package if is_local else self.find_package(package)
        if target is None or not (target / "config.schema.yaml").exists():
            return {}, directory
        file = read_yaml(target / "config.schema.yaml")
        return self.resolve(
            file.get("$defs", {}).get(name, file if name == "config" else {}), target
        )

    def list_settings(
        self, schema: Json, directory: Path, path: KeyPath
    ) -> Iterator[Setting]:
        for part in schema.get("allOf", []):
            yield from self.list_settings(*self.resolve(part, directory), path)
        # The schema of an HTTP server omits the address settings that it embeds.
        if "read_header_timeout" in schema.get("properties", {}):
            address = {"$ref": f"{CORE}/config/confignet.addr_config"}
            yield from self.list_settings(*self.resolve(address, directory), path)
        for key, reference in schema.get("properties", {}).items():
            child, package = self.resolve(reference, directory)
            is_list = child.get("type") == "array"
            if is_list:
                child, package = self.resolve(child.get("items", {}), package)
            kind = child.get("format", child.get("type", ""))
            yield Setting(
                (*path, key), kind, is_list, directory, reference.get("description", "")
            )
            yield from self.list_settings(child, package, (*path, key))
