"""At a tenth of the volume, more kinds of message survive a log budget than uniform sampling.

Each style has 200 kinds, whose frequency falls with the square of their rank. Lines are dated over the last 50 seconds.
Only the last 30 count, so that the burst allowance does not help the budget.
"""

import random
import time

import pytest

from e2e.harness import Response
from e2e.log_budget.pipelines import BUDGET_PROCESSOR, render_budgets, render_pipelines
from e2e.log_budget.protocols import PATHS, decode_lines, encode_request, post
from e2e.log_budget.servers import NODE_OPTIONS, wait_until_quiet
from e2e.log_budget.styles import KINDS, STYLES, read_line_id, render_line

pytestmark = pytest.mark.suite("log-budget", part="cluster")

SECONDS, COUNTED_SECONDS = 50, 30
LINES_PER_SECOND = 1000


def find_survivors(testbed, lines, is_uniform):
    backend = testbed.backend(lambda _: Response(204))
    config = render_budgets(backend.url, sum(map(len, lines)) // SECONDS // 10)
    if is_uniform:
        unlimited = 'bytes_per_second = "1GiB"'
        config = render_pipelines(backend.url, "stage.sampling { rate = 0.1 }", BUDGET_PROCESSOR, unlimited)
    node = testbed.node(config, **NODE_OPTIONS)
    start = int(time.time()) - SECONDS
    for first in range(0, len(lines), 250):
        batch = [(start + index / LINES_PER_SECOND, lines[index]) for index in range(first, first + 250)]
        assert post(node.ports["loki"], PATHS["loki"], encode_request("loki", "shop", batch), {}) == 204
    wait_until_quiet(lambda: len(backend.requests), 3)
    return {read_line_id(line) for request in backend.requests for line in decode_lines(request.path, request.body)}


@pytest.mark.parametrize("style", STYLES)
def test_more_kinds_survive_a_budget_than_uniform_sampling(testbed, style):
    rng = random.Random(style)
    weights = [1 / rank**2 for rank in range(1, len(KINDS) + 1)]
    kinds = rng.choices(range(len(KINDS)), weights, k=SECONDS * LINES_PER_SECOND)
    lines = [render_line(style, kind, index, index / LINES_PER_SECOND, rng) for index, kind in enumerate(kinds)]
    counted = set(range((SECONDS - COUNTED_SECONDS) * LINES_PER_SECOND, len(lines)))

    by_budget, by_chance = (counted & find_survivors(testbed, lines, is_uniform) for is_uniform in (False, True))
    sent, with_budget, with_chance = (len({kinds[index] for index in ids}) for ids in (counted, by_budget, by_chance))
    share = sum(len(lines[index]) for index in by_budget) / sum(len(lines[index]) for index in counted)
    print(f"of {sent} kinds, the budget keeps {with_budget} in {share:.1%} of the bytes, and sampling {with_chance}")
    assert with_budget > with_chance
    assert share <= 0.11
