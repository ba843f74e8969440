"""The pytest plugin with the fixtures. The variables of the make command arrive in the environment."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from . import prerequisites
from .backend import MockBackend
from .cluster import Cluster
from .node import Node
from .programs import E2E
from .testbed import Testbed
from .tools import TARGET, cargo

BINARIES = ("corten", "loadtest", "released")
NAMESPACE_FLAGS = {"mount": ["--mount"], "net": ["--net"], "pid": ["--pid", "--mount-proc", "--kill-child"]}


def pytest_addoption(parser: pytest.Parser) -> None:
    for name in BINARIES:
        parser.addoption(f"--{name}", type=lambda path: Path(path).resolve(), help="an existing binary to use")
    parser.addoption("--profile", default="dev", help="the Cargo profile of the tested binary")
    parser.addoption("--optimised-profile", default="release", help="the same for suites with the optimised marker")
    parser.addoption("--in-namespaces", action="store_true", help="set by the suite for itself")


def pytest_configure() -> None:
    if "/usr/sbin" not in os.get_exec_path():
        os.environ["PATH"] += ":/usr/sbin"
    # Ends the fixtures, and with them every process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def marker_arguments(session: pytest.Session, name: str) -> list:
    return [argument for item in session.items for marker in item.iter_markers(name) for argument in marker.args]


def build(name: str, profile: str) -> Path:
    cargo("build", "--workspace", "--profile", profile)
    return TARGET / ("debug" if profile == "dev" else profile) / name


@pytest.fixture(scope="session", autouse=True)
def prepared_host(request: pytest.FixtureRequest) -> None:
    """Installs the prerequisites of the selected tests. If they need namespaces, then starts pytest again in those."""
    if request.config.option.in_namespaces:
        return
    kinds = set(marker_arguments(request.session, "namespaces"))
    prerequisites.install([*marker_arguments(request.session, "needs"), *(["ip"] if "net" in kinds else [])])
    if not kinds:
        return

    # A build may need the network.
    used = [name for name in BINARIES if any(name in item.fixturenames for item in request.session.items)]
    binaries = [f"--{name}={request.getfixturevalue(name)}" for name in used]
    unshare = ["unshare", *(flag for kind in kinds for flag in NAMESPACE_FLAGS[kind])]
    unshare += [] if os.geteuid() == 0 else ["--map-root-user"]
    # As process 1, the shell reaps orphans.
    setup = ("ip link set lo up && " if "net" in kinds else "") + ('"$@"; exit' if "pid" in kinds else 'exec "$@"')
    command = [*unshare, "sh", "-c", setup, "-", sys.executable, *sys.orig_argv[1:], *binaries, "--in-namespaces"]
    print(flush=True)
    os.execvp("unshare", command)


@pytest.fixture(scope="session")
def corten(request: pytest.FixtureRequest) -> Path:
    """The tested binary."""
    options = request.config.option
    is_optimised = any(item.get_closest_marker("optimised") for item in request.session.items)
    return options.corten or build("corten", options.optimised_profile if is_optimised else options.profile)


@pytest.fixture(scope="session")
def loadtest(pytestconfig: pytest.Config) -> Path:
    return pytestconfig.option.loadtest or build("loadtest", pytestconfig.option.optimised_profile)


@pytest.fixture(scope="session")
def released(pytestconfig: pytest.Config) -> Path:
    """The binary of the last release."""
    return pytestconfig.option.released or Path(subprocess.check_output(E2E / "upgrade/build", text=True).strip())


@pytest.fixture(scope="session")
def arguments() -> list[str]:
    """The words of ARGS."""
    return shlex.split(os.environ.get("ARGS", ""))


def open_testbed(request: pytest.FixtureRequest, corten: Path) -> Iterator[Testbed]:
    # Other users cannot enter pytest's own directories, and their paths are too long for Unix sockets.
    directory = Path(tempfile.mkdtemp(prefix="corten-e2e-"))
    directory.chmod(0o755)
    failures = request.session.testsfailed
    with Testbed(corten, directory) as testbed:
        yield testbed

    if request.session.testsfailed == failures:
        shutil.rmtree(directory)
        return
    for process in testbed.processes[-8:]:
        print(f"\nthe end of {process.log}:", *(line[:400] for line in process.output().splitlines()[-12:]), sep="\n")
    print(f"logs and data are in {directory}")


testbed = pytest.fixture(open_testbed, name="testbed")
# For servers that the tests of a file share.
module_testbed = pytest.fixture(open_testbed, name="module_testbed", scope="module")


@pytest.fixture
def start_node(testbed: Testbed) -> Callable[..., Node]:
    return testbed.node


@pytest.fixture
def start_cluster(testbed: Testbed) -> Callable[..., Cluster]:
    return testbed.cluster


@pytest.fixture
def start_backend(testbed: Testbed) -> Callable[..., MockBackend]:
    return testbed.backend
