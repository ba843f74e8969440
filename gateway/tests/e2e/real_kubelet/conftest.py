"""The cluster that the tests of this suite share. See README.md."""

import contextlib
import os
import shutil

import pytest

from e2e.harness import REPOSITORY, launch
from e2e.harness.fixtures import open_testbed
from e2e.harness.tools import TOOLS
from e2e.real_kubelet.commands import expect, run_on_node
from e2e.real_kubelet.control_plane import start_control_plane
from e2e.real_kubelet.emulated_node import boot_node, build_disks, create_volumes

session_testbed = pytest.fixture(open_testbed, name="session_testbed", scope="session")


@pytest.fixture(scope="session")
def corten(corten):
    """Also builds the image, which needs the network. The harness requests this before it enters the namespaces."""
    if not os.environ.get("IMAGE"):
        directory = TOOLS / "kubelet-image"
        shutil.rmtree(directory, ignore_errors=True)
        launch("gateway/package/build", corten, directory, KINDS="image")
        os.environ["IMAGE"] = str(next(directory.glob("*-image.tar")))
    return corten


@pytest.fixture(scope="session")
def cluster(session_testbed):
    api = start_control_plane(session_testbed)
    build_disks(session_testbed.directory, api, REPOSITORY / os.environ["IMAGE"])
    boot_node(session_testbed)
    create_volumes(api)
    expect(lambda: api.run("kubectl wait --for=condition=Ready node/node-1 --timeout=60s"), "the node is ready")
    return api


@pytest.fixture
def api(cluster, request):
    """The API server. After a failure, prints the state of the cluster."""
    failures = request.session.testsfailed
    yield cluster
    if request.session.testsfailed > failures:
        with contextlib.suppress(OSError):
            print(cluster.run("kubectl get pods --all-namespaces"))
            print(cluster.run("kubectl get events --all-namespaces --field-selector=type=Warning"))
        with contextlib.suppress(OSError):
            print(run_on_node("tail --lines=20 /var/log/*.txt /var/log/pods/*_corten*/*/*.log || true"))
