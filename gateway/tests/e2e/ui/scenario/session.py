"""What every check needs: the deployment, the browser tabs, and the list of failed comparisons."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field

from deployment import Deployment
from tabs import BrowserTab

# In seconds. After a failure, later comparisons only add detail.
TIMEOUT, TIMEOUT_AFTER_FAILURE = 90, 20

# Returns what Corten shows, and what it should show.
Comparison = Callable[..., tuple[object, object]]


@dataclass
class OperatorSession:
    deployment: Deployment
    desktop: BrowserTab
    phone: BrowserTab
    comparison_count: int = 0
    failures: list[str] = field(default_factory=list)

    def expect(self, subject: str, actual: object, expected: object) -> None:
        self.comparison_count += 1
        if actual == expected:
            return
        if isinstance(actual, dict) and isinstance(expected, dict):
            keys = [key for key in {**actual, **expected} if actual.get(key) != expected.get(key)][:10]
            actual, expected = ({key: side.get(key) for key in keys} for side in (actual, expected))
        elif isinstance(actual, set) and isinstance(expected, set):
            actual, expected = list(actual - expected)[:10], list(expected - actual)[:10]
        self.failures.append(f"{subject}:\n  got      {actual}\n  expected {expected}")
        print("FAILED", self.failures[-1], flush=True)

    def expect_eventually(self, subject: str, compare: Comparison, *arguments: object) -> None:
        deadline = time.monotonic() + (TIMEOUT_AFTER_FAILURE if self.failures else TIMEOUT)
        actual, expected = compare(*arguments)
        while actual != expected and time.monotonic() < deadline:
            time.sleep(0.5)
            actual, expected = compare(*arguments)
        self.expect(subject, actual, expected)

    def expect_text(self, subject: str, read: Callable[[], str], *parts: str) -> None:
        """Waits until one result of `read` contains all the parts."""

        def compare() -> tuple[object, object]:
            text = read()
            return parts if all(part in text for part in parts) else text[:1500], parts

        self.expect_eventually(subject, compare)
