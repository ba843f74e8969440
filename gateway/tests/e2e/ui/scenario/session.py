"""The deployment and the browser tabs that every check uses."""

import itertools
from collections.abc import Callable

import pytest

from e2e.harness import wait_until
from e2e.ui.scenario.deployment import Deployment
from e2e.ui.scenario.tabs import BrowserTab


def describe_difference(actual: object, expected: object) -> str:
    if isinstance(actual, dict) and isinstance(expected, dict):
        keys = [key for key in {**actual, **expected} if actual.get(key) != expected.get(key)][:10]
        actual, expected = ({key: side.get(key) for key in keys} for side in (actual, expected))
    elif isinstance(actual, set) and isinstance(expected, set):
        actual, expected = list(actual - expected)[:10], list(expected - actual)[:10]
    return f"got {actual}, expected {expected}"


class OperatorSession:
    def __init__(self, deployment: Deployment, desktop: BrowserTab, phone: BrowserTab) -> None:
        self.deployment, self.desktop, self.phone = deployment, desktop, phone
        self.search_nodes = itertools.cycle(deployment.nodes)

    def expect_eventually(self, subject: str, compare: Callable[..., tuple], *arguments: object) -> None:
        """Waits until `compare` returns two equal values: what Corten shows, and what it should show."""
        sides = []

        def is_equal() -> bool:
            try:
                sides[:] = compare(*arguments)
            except OSError as error:
                pytest.fail(f"a request for {subject} failed: {error}")
            return sides[0] == sides[1]

        wait_until(
            is_equal, f"this is correct: {subject}", 90, interval=0.5, details=lambda: describe_difference(*sides)
        )

    def expect_text(self, subject: str, read: Callable[[], str], *parts: str) -> None:
        """Waits until one result of `read` contains all the parts."""

        def compare() -> tuple[object, object]:
            text = read()
            return parts if all(part in text for part in parts) else text[:1500], parts

        self.expect_eventually(subject, compare)
