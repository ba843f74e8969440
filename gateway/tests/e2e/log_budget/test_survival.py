"""Counts the kinds of message that survive at a tenth of the volume, with a log budget and with uniform sampling.

Each style has 200 kinds, whose frequency falls with the square of their rank. Lines are dated over the last 50 seconds.
Only the last 30 count, so that the burst allowance does not help the budget.
"""

import argparse
import contextlib
import os
import random
import sys
import tempfile
import time
from pathlib import Path

from pipelines import BUDGET_PROCESSOR, render_budgets, render_pipelines
from protocols import PATHS, decode_lines, encode_request, post
from servers import CortenNode, serve, wait_until_quiet
from styles import KINDS, STYLES, read_line_id, render_line

SECONDS, COUNTED_SECONDS = 50, 30
LINES_PER_SECOND = 1000


def find_survivors(corten: str, lines: list[str], is_uniform: bool) -> set[int]:
    kept: list[str] = []

    def store(path: str, _tenant: str, body: bytes) -> int:
        kept.extend(decode_lines(path, body))
        return 204

    with contextlib.ExitStack() as cleanup:
        backend = cleanup.enter_context(serve(store))
        config = render_budgets(backend, sum(map(len, lines)) // SECONDS // 10)
        if is_uniform:
            config = render_pipelines(backend, "stage.sampling { rate = 0.1 }", BUDGET_PROCESSOR, 'bytes_per_second = "1GiB"')
        node = CortenNode(corten, Path(cleanup.enter_context(tempfile.TemporaryDirectory())) / "node", config, cleanup)
        node.start()
        start = int(time.time()) - SECONDS
        for first in range(0, len(lines), 250):
            batch = [(start + index / LINES_PER_SECOND, lines[index]) for index in range(first, first + 250)]
            assert post(node.ports["loki"], PATHS["loki"], encode_request("loki", "shop", batch), {}) == 204
        wait_until_quiet(lambda: len(kept), 3)
    return {read_line_id(line) for line in kept}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    corten = parser.parse_args().corten

    print("| Style | Kinds sent | With the budget | Its share of the bytes | With uniform sampling |\n|---|--:|--:|--:|--:|")
    has_passed = True
    for style in STYLES:
        rng = random.Random(style)
        weights = [1 / rank**2 for rank in range(1, len(KINDS) + 1)]
        kinds = rng.choices(range(len(KINDS)), weights, k=SECONDS * LINES_PER_SECOND)
        lines = [render_line(style, kind, index, index / LINES_PER_SECOND, rng) for index, kind in enumerate(kinds)]
        counted = set(range((SECONDS - COUNTED_SECONDS) * LINES_PER_SECOND, len(lines)))

        by_budget, by_chance = (counted & find_survivors(corten, lines, is_uniform) for is_uniform in (False, True))
        sent, with_budget, with_chance = (len({kinds[index] for index in ids}) for ids in (counted, by_budget, by_chance))
        share = sum(len(lines[index]) for index in by_budget) / sum(len(lines[index]) for index in counted)
        print(f"| {style} | {sent} | {with_budget} | {share:.1%} | {with_chance} |", flush=True)
        has_passed &= with_budget > with_chance and share <= 0.11
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main()
