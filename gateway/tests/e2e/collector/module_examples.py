"""Extracts the settings of a component from the READMEs and test data of the Collector's modules."""

import json
import re
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from e2e.collector.modules import CONTRIB, Component, KeyPath, Modules
from e2e.collector.telemetry import Json

# These name extensions. The Collector has none, and would notice that only when it starts.
EXTENSION_KEYS = {"auth", "middlewares", "storage", "tail_storage"}

OTTL_CONTEXTS = {
    "span": "trace",
    "spanevent": "trace",
    "metric": "metric",
    "datapoint": "metric",
    "exemplar": "metric",
}


@dataclass(frozen=True)
class Example:
    origin: str
    settings: Json


def list_blocks(value: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Json]]:
    """Yields every map in the settings."""
    if isinstance(value, list):
        for element in value:
            yield from list_blocks(element, path)
    elif isinstance(value, dict):
        yield path, value
        for key, child in value.items():
            yield from list_blocks(child, (*path, key))


def read_documents(file: Path) -> Iterator[tuple[str, Any]]:
    """Yields each YAML document of a file, with its place. Outlines that are not YAML are skipped."""
    text = file.read_text()
    parts = [(1, text)]
    if file.suffix == ".md":
        blocks = re.finditer(r"(?ms)^ *```(\w*) *\n(.*?)^ *```", text)
        parts = [
            (text.count("\n", 0, block.start()) + 1, textwrap.dedent(block[2]))
            for block in blocks
            if block[1] in ("", "yaml", "yml")
        ]
    for line, part in parts:
        try:
            documents = list(yaml.load_all(part, yaml.CSafeLoader))
        except (yaml.YAMLError, ValueError):
            continue
        yield from ((f"{shorten(file)}:{line}", document) for document in documents)


def shorten(file: Path) -> str:
    return re.sub(r".*/(\w+)@[^/]*", r"\1", str(file))


def list_files(directory: Path) -> list[Path]:
    """Lists documentation and configurations, but not the telemetry that tests compare with."""
    files = [
        it for pattern in ("*.md", "*.yaml", "*.yml") for it in directory.rglob(pattern)
    ]
    return sorted(
        file
        for file in files
        if not re.match(r"metadata\.yaml|config\.schema", file.name)
        and not re.search(
            r"(?m)^resource(Logs|Metrics|Profiles|Spans):", file.read_text()
        )
    )


def find_named(component: Component, document: Any) -> Iterator[tuple[str, Json]]:
    """Yields the settings under each of the component's IDs."""
    if not isinstance(document, dict):
        return
    for key, value in document.items():
        if key in (component.section, component.section[:-1]):
            yield from find_named(component, value)
        elif str(key).split("/")[0] in component.names and isinstance(
            value or {}, dict
        ):
            yield key, value or {}


def nest(component: Component, path: KeyPath, value: Any) -> Any:
    """Returns settings that have only `value`, at `path`."""
    lists = {setting.path for setting in component.settings if setting.is_list}
    for end in range(len(path), 0, -1):
        is_element = path[:end] in lists and not isinstance(value, list)
        value = {path[end - 1]: [value] if is_element else value}
    return value


def place_fragment(component: Component, fragment: Any) -> Json | None:
    """Nests an excerpt in the outermost block that has all its keys."""
    first = fragment[0] if isinstance(fragment, list) and fragment else fragment
    if not isinstance(first, dict) or not first:
        return None
    paths = {setting.path for setting in component.settings}
    for block in sorted({path[:-1] for path in paths}, key=lambda it: (len(it), it)):
        if all((*block, key) in paths for key in first) and (
            block or first is fragment
        ):
            settings: Json = nest(component, block, fragment)
            return settings
    return None


def read_module(component: Component) -> Iterator[Example]:
    for file in list_files(component.directory):
        for origin, document in read_documents(file):
            named = list(find_named(component, document))
            for name, settings in named:
                yield Example(f"{origin} {name}", settings)
            if not named and (placed := place_fragment(component, document)):
                yield Example(origin, placed)


def read_shared_blocks(component: Component) -> Iterator[Example]:
    """Yields the examples of packages such as `confighttp`, which name one of their users."""
    for directory in sorted({setting.directory for setting in component.settings}):
        readme = directory / "README.md"
        if readme.exists() and not readme.is_relative_to(component.directory):
            for origin, document in read_documents(readme):
                for name, settings in find_named(component, document):
                    yield Example(f"{origin} {name}", settings)


def read_operators(stanza: Path) -> Iterator[Example]:
    for file in list_files(stanza):
        for origin, document in read_documents(file):
            cases = {"": document}
            if file.suffix != ".md" and isinstance(document, dict):
                cases = {name: [operator] for name, operator in document.items()}
            for name, operators in cases.items():
                if isinstance(operators, list) and all(
                    isinstance(it, dict) and "type" in it for it in operators
                ):
                    # The receiver is the input.
                    operators = [
                        it for it in operators if not str(it["type"]).endswith("_input")
                    ]
                    yield Example(
                        f"{origin} {name}",
                        {"include": ["app.log"], "operators": operators},
                    )


def read_statements(readme: Path) -> Iterator[Example]:
    """Yields the examples of OTTL functions, which are list items."""
    for number, line in enumerate(readme.read_text().splitlines(), 1):
        if call := re.fullmatch(r" *[-*] `(\w+\(.*\).*)` *", line):
            code = re.sub(r'"(\\.|[^"\\])*"', "", call[1])
            contexts = [
                it for it in re.findall(r"\b(\w+)\.", code) if it in OTTL_CONTEXTS
            ]
            is_metric_function = re.match(
                r"[a-z_]*(metric|_to_|aggregate_on|buckets)", code
            )
            signal = (
                OTTL_CONTEXTS[contexts[0]]
                if contexts
                else "metric"
                if is_metric_function
                else "log"
            )
            statement = (
                call[1]
                if call[1][0].islower()
                else f'set(resource.attributes["result"], {call[1]})'
            )
            yield Example(
                f"{shorten(readme)}:{number}", {f"{signal}_statements": [statement]}
            )


def remove_extensions(value: Any) -> Any:
    if isinstance(value, list):
        return [remove_extensions(it) for it in value]
    if isinstance(value, dict):
        return {
            key: remove_extensions(it)
            for key, it in value.items()
            if key not in EXTENSION_KEYS
        }
    return value


def list_examples(modules: Modules, component: Component) -> list[Example]:
    """Returns the distinct examples of a component, with the shortest first."""
    examples = [
        Example("no settings", {}),
        *read_module(component),
        *read_shared_blocks(component),
    ]
    if "file_log" in component.names:
        examples += read_operators(modules.directories[f"{CONTRIB}/pkg/stanza"])
    if "transform" in component.names:
        examples += read_statements(component.directory / "README.md")
        examples += read_statements(
            modules.directories[f"{CONTRIB}/pkg/ottl"] / "ottlfuncs/README.md"
        )

    distinct: dict[str, Example] = {}
    for example in examples:
        settings = remove_extensions(example.settings)
        distinct.setdefault(
            json.dumps(settings, default=str), Example(example.origin, settings)
        )
    return [distinct[text] for text in sorted(distinct, key=len)]
