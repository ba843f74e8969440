"""The markers of this suite's tests."""

import pytest

from e2e.real_kubelet.control_plane import KUBELET_TOOLS
from e2e.real_kubelet.emulated_node import DEBIAN

REAL_KUBELET = [
    pytest.mark.suite("real-kubelet", part="kubelet"),
    pytest.mark.needs(
        DEBIAN, KUBELET_TOOLS, "apt-get", "mkfs.ext4", "objcopy", "openssl", "qemu-system-x86_64", "root"
    ),
    pytest.mark.namespaces("net", "pid"),
    pytest.mark.optimised,
    # Each step has its own timeout.
    pytest.mark.timeout(0),
]
