"""The Python counterpart of the `test-skip` crate."""

import os


def skip(reason: str) -> None:
    """Reports that the host cannot run a check. In CI, exits with a failure instead."""
    if "CI" in os.environ:
        raise SystemExit(f"this check cannot be skipped in CI: {reason}")
    print(f"SKIPPED: {reason}")
