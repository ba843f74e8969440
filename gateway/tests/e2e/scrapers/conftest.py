import pytest

from e2e.harness import run


@pytest.fixture(scope="session", autouse=True)
def empty_run_directory(prepared_host):
    """Hides the host's sockets in the suite's mount namespace, so that receivers can use their default endpoints."""
    run("mount", "-t", "tmpfs", "none", "/run")
