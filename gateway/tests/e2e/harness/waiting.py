"""The one way to wait."""

import time
from collections.abc import Callable
from typing import TypeVar

import pytest

Result = TypeVar("Result")


def wait_until(
    condition: Callable[[], Result],
    subject: str,
    seconds: float = 60,
    *,
    interval: float = 0.1,
    details: Callable[[], object] | None = None,
) -> Result:
    """Returns the first true result of `condition`. An OSError, such as a failed request, counts as false.

    After `seconds`, fails the test with `subject` and the result of `details`.
    """
    __tracebackhide__ = True
    deadline = time.monotonic() + seconds
    while True:
        try:
            if last := condition():
                return last
        except OSError as error:
            last = error
        if time.monotonic() > deadline:
            pytest.fail(f"waited {seconds} s until {subject}: {details() if details else last!r}")
        time.sleep(interval)
