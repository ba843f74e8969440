"""The pytest plugin that selects and lists suites by their markers."""

import collections
import os
from collections.abc import Generator

import pytest

from .programs import E2E

# Without this, only the assertions in files named test_*.py print their values.
pytest.register_assert_rewrite(*(f"e2e.{path.name}" for path in E2E.iterdir() if path.name != "harness"))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", help="runs the suite with this name")
    parser.addoption("--list", action="store_true", help="prints each suite with its part and its files")


def suite_and_part(item: pytest.Item) -> tuple[str, str]:
    suite, is_manual = item.get_closest_marker("suite"), bool(item.get_closest_marker("manual"))
    if not suite or ("part" in suite.kwargs) == is_manual:
        raise pytest.UsageError(f"{item.nodeid} needs a suite marker, with either a part or a manual marker")
    return suite.args[0], suite.kwargs.get("part", "manual")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    suites = {item: suite_and_part(item) for item in items}
    if config.option.list:
        files = collections.defaultdict(list)
        for item, (name, part) in suites.items():
            files[part, name].append(item.nodeid.split("::")[0])
        for (part, name), paths in sorted(files.items()):
            print(f"{part:12}{name:22}{os.path.commonpath(paths)}")
        items.clear()
        return

    if name := config.option.suite:
        items[:] = [item for item in items if suites[item][0] == name]
        if not items:
            raise pytest.UsageError(f'unknown suite "{name}"; run `make e2e` to list the suites')
    if len({suites[item] for item in items}) > 1:
        # Namespaces and prerequisites apply to the whole process.
        raise pytest.UsageError("these tests belong to several suites; select one with --suite")


def pytest_sessionfinish(session: pytest.Session) -> None:
    if session.config.option.list and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.skipped and "CI" in os.environ:
        report.outcome, report.longrepr = "failed", f"this test cannot be skipped in CI: {report.longrepr[2]}"
    return report
