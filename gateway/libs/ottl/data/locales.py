#!/usr/bin/env python3
"""Makes locales.txt of the npm package cldr-dates-full, unpacked: locales.py FOLDER > locales.txt

The Collector reads times with the names of CLDR 45.
"""

import json
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

HEAD = """\
# Names of months, days and halves of days in the Unicode Common Locale Data Repository, version 45.
# Copyright © 2004-2024 Unicode, Inc. Its license is in LICENSE-UNICODE.
# Tags, then months, short months, days from Sunday, short days, and halves of a day.
"""


def names(calendar: dict[str, Any]) -> str:
    """The names that a locale has, in the order in which locale.rs looks for them."""
    columns: list[list[str]] = []
    for kind, keys in (("months", [str(month) for month in range(1, 13)]), ("days", "sun mon tue wed thu fri sat".split())):
        for width in ("wide", "abbreviated"):
            columns.append([calendar[kind]["format"][width][key] for key in keys])
    halves = calendar["dayPeriods"]["format"]["abbreviated"]
    columns.append([halves[key].replace("\u202f", "") for key in ("am", "pm")])
    assert not any(sign in name for column in columns for name in column for sign in "|\t\n")
    return "\t".join("|".join(column) for column in columns)


def main(folder: Path) -> None:
    """Writes locales with the same names in one line."""
    tags: dict[str, list[str]] = defaultdict(list)
    for locale in sorted((folder / "main").iterdir()):
        found = json.loads((locale / "ca-gregorian.json").read_text(encoding="utf-8"))
        row = names(found["main"][locale.name]["dates"]["calendars"]["gregorian"])
        # Where nobody has translated the months, they are M01 to M12.
        if "M01|" not in row:
            tags[row].append(locale.name)
    sys.stdout.write(HEAD)
    for row, same in tags.items():
        print(" ".join(same), row, sep="\t")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
