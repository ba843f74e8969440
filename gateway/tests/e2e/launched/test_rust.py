"""Launches the Rust tests that `make test` omits."""

import os
import re

import pytest

from e2e.harness import REPOSITORY, run
from e2e.harness.programs import E2E, KUBERNETES
from e2e.harness.tools import TARGET, cargo, launch

pytestmark = pytest.mark.timeout(0)
SLOW_TESTS = re.findall(r"(?m)^[a-z].*", (REPOSITORY / ".ci/slow-tests").read_text())


@pytest.fixture
def cargo_test():
    # Always the profile of `make test`, which has already compiled them.
    options = ["--workspace", "--no-fail-fast", "--profile", os.environ.get("PROFILE", "dev")]
    return lambda *arguments, **variables: cargo("test", *options, *arguments, **variables)


@pytest.mark.suite("slow-tests")
@pytest.mark.manual(".ci/run runs it for every commit")
def test_sample_of_long_tests(cargo_test):
    long_tests = run("git", "grep", "-h", "--after-context=1", "-F", "#[ignore", "--", "*.rs", cwd=REPOSITORY).stdout
    # Cargo accepts a filter that matches nothing.
    assert [name for name in SLOW_TESTS if name.split("::")[-1] not in long_tests] == []
    cargo_test("--tests", "--", "--ignored", *SLOW_TESTS)


@pytest.mark.suite("long-tests", part="rust")
@pytest.mark.needs("ip", "mkfs.ext4", "tc")
def test_other_long_tests(cargo_test):
    cargo_test("--tests", "--", "--ignored", *(f"--skip={name}" for name in SLOW_TESTS))


@pytest.mark.suite("memory", part="rust")
def test_requests_that_expand_stay_within_the_memory_budget(cargo_test):
    cargo_test("--test=memory", "--", "--include-ignored", "--nocapture", CORTEN_MEMORY_BUDGET_MIB=256)


@pytest.mark.suite("chart", part="rust")
@pytest.mark.needs(KUBERNETES)
def test_helm_lints_and_renders_the_chart(cargo_test):
    cargo_test("--test=chart", HELM=KUBERNETES.path / "bin/helm")


@pytest.mark.suite("arm64")
@pytest.mark.manual("arm64 is not a supported platform, so a release does not wait for it")
@pytest.mark.needs("aarch64-linux-gnu-g++", "qemu-aarch64", "rustup")
def test_demo_runs_on_emulated_arm64(arguments):
    """Emulation cannot show faults of memory ordering or of the profiler."""
    triple, profile = "aarch64-unknown-linux-gnu", os.environ.get("PROFILE", "dev")
    launch("rustup", "target", "add", triple)
    options = [f"--profile={profile}", f"--target={triple}", "--package=corten", "--no-default-features"]
    cargo("build", *options, CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER="aarch64-linux-gnu-gcc")
    binary = TARGET / triple / ("debug" if profile == "dev" else profile) / "corten"
    launch(E2E / "arm64/emulate", binary, "demo", "--duration", os.environ.get("DURATION", "60s"), *arguments)
