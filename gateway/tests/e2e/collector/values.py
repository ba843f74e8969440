"""Lists values to try for a setting: those that a README lists, and one of the setting's type."""

import functools
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from e2e.collector.modules import Component, Setting

SAMPLES: dict[str, list[Any]] = {
    "boolean": [True, False],
    "integer": [20],
    "duration": ["10s"],
}

# The phrases that introduce a list of values.
INTRODUCTION = re.compile(
    r"(?i)\b(?:options(?: are|:)|values(?: for [\w ]+)?(?: are|:)|one of|either|among|we support|protocols are|e\.g\.,)"
)
WORD = r"[A-Za-z0-9][\w.-]*"

# The settings whose values are listed under a heading or sentence that does not name them.
LISTS = {
    "Supported encodings": "encoding",
    "These include": "type",
    "The supported actions are": "action",
    "Valid values for metric types": "metric_types",
    "The supported hash functions": "hash_function",
}


def read_sentence(text: str) -> Iterator[str]:
    """Yields the words that follow an introduction in the same sentence."""
    for introduction in INTRODUCTION.finditer(text):
        rest = re.split(r"\.\s|\||\s-\s`", text[introduction.end() :] + " ")[0]
        quoted = re.findall(rf'[`"]({WORD})[`"]', rest)
        plain = re.split(r",? or |,? and |, | - ", rest.strip(" :-"))
        yield from quoted or (word for word in plain if re.fullmatch(WORD, word))


def list_passages(text: str) -> Iterator[tuple[str, str]]:
    """Yields each table row, paragraph or list item that starts with a name, with its nested items."""
    lines = text.splitlines()
    for number, line in enumerate(lines):
        if start := re.match(r'( *)(?:[-*|] +)?\[?`"?([\w.:]+)"?`', line):
            nested = []
            for other in lines[number + 1 :]:
                is_deeper = other.startswith(start[1] + " ")
                if not other.strip() or not is_deeper and other.lstrip()[0] in "-*|`":
                    break
                nested.append(other)
            yield (
                re.split(r"[.:]+", start[2].rstrip(":"))[-1],
                "\n".join([line, *nested]),
            )


@functools.cache
def read_listed_values(readme: Path) -> dict[str, set[str]]:
    """Returns the values by the name of their setting. A few are only words of the description."""
    text = readme.read_text() if readme.exists() else ""
    values: dict[str, set[str]] = defaultdict(set)
    for name, passage in list_passages(text):
        values[name] |= {*read_sentence(" ".join(passage.split()))}
        values[name] |= {*re.findall(rf"\n *[-*] `({WORD})`(?!: Alternative)", passage)}

    # Outlines have `name: <a|b>` or `name: {a, b}`, or list the values in a comment.
    for name, choices in re.findall(
        r"(\w+): [<{]([\w-]+(?:(?:\||, )[\w-]+)+)[>}]", text
    ):
        values[name] |= {*re.split(r"\||, ", choices)}
    for comment, name, remark in re.findall(
        r"((?: *#.*\n)*)[ -]*(\w+):[^#\n]*(#.*)?", text
    ):
        values[name] |= {
            *read_sentence(" ".join(f"{comment} {remark}".replace("#", "").split()))
        }
        values[name] |= {*re.findall(rf"# - `({WORD})`", comment)}

    for phrase, name in LISTS.items():
        for sentence, items in re.findall(
            rf"{phrase}([^.]*?)(?:\.\s|\n+((?:[-| ].+\n)+))", text
        ):
            values[name] |= {
                *re.findall(rf"`({WORD})`", sentence),
                *re.findall(rf"(?m)^[-|] `({WORD})`", items),
            }
    return values


def list_values(component: Component, setting: Setting) -> list[Any]:
    if any(other.path[:-1] == setting.path for other in component.settings):
        return []
    readmes = [component.directory / "README.md", setting.directory / "README.md"]
    values = {
        value
        for readme in readmes
        for value in read_listed_values(readme).get(setting.path[-1], ())
    }
    if '"' in setting.description:
        values |= {*read_sentence(setting.description)}
    if setting.path[-1].endswith("_path"):
        values = {"/tmp"}
    return sorted(values) or SAMPLES.get(setting.kind, [])
