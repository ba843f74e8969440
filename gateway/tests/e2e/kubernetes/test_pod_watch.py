"""Measures a gateway's CPU time and memory while it watches the pods of a large cluster with churn.

ARGS: --pods 5000, --containers 1 (in each pod), --restarts 16 (each second), --seconds 60, and --attributes, which
adds otelcol.processor.k8sattributes.
"""

import argparse
import time

import pytest

from e2e.harness import wait_until
from e2e.kubernetes.cluster import format_kubeconfig
from e2e.kubernetes.manifests import realistic_pod
from e2e.kubernetes.mock_api import MockApiServer
from e2e.kubernetes.usage import peak_megabytes

pytestmark = [pytest.mark.suite("pod-watch"), pytest.mark.manual("only measures"), pytest.mark.optimised]

PODS = "/api/v1/pods"
DISCOVERY = """
discovery.kubernetes "pods" {
  role            = "pod"
  kubeconfig_file = sys.env("KUBECONFIG")
}
"""
ATTRIBUTES = """
otelcol.processor.k8sattributes "all" {
  auth_type = "kubeConfig"
  output { }
}
"""


def replace_pod(api, old_number, new_number, containers):
    """Sends the sequence of events that a real cluster sends."""
    old = realistic_pod(old_number, containers)
    old["metadata"]["deletionTimestamp"] = "2026-01-01T01:00:00Z"
    api.set(PODS, old)
    api.set(PODS, old, "DELETED")
    api.set(PODS, realistic_pod(new_number, containers, "Pending"))
    api.set(PODS, realistic_pod(new_number, containers))


def test_cost_of_watching_pods(testbed, arguments):
    parser = argparse.ArgumentParser()
    for name, default in {"pods": 5000, "containers": 1, "restarts": 16, "seconds": 60}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--attributes", action="store_true")
    options = parser.parse_args(arguments)

    api, kubeconfig = MockApiServer(), testbed.directory / "kubeconfig"
    for number in range(options.pods):
        api.set(PODS, realistic_pod(number, options.containers))
    kubeconfig.write_text(format_kubeconfig({"server": testbed.backend(api).url}, {}))
    node = testbed.node(DISCOVERY + ATTRIBUTES * options.attributes, environment={"KUBECONFIG": kubeconfig})
    # The list of components has their health without their targets, which would be expensive.
    wait_until(lambda: '"found ' in node.request("/api/v0/web/components").text, "the pods are discovered")
    print(f"\n{options.pods} pods are discovered after {node.cpu_seconds():.2f} s of CPU time")

    began, cpu_before = time.monotonic(), node.cpu_seconds()
    for second in range(options.seconds):
        for number in range(second * options.restarts, (second + 1) * options.restarts):
            replace_pod(api, number, number + options.pods, options.containers)
        time.sleep(max(0, began + second + 1 - time.monotonic()))
    seconds, cpu = time.monotonic() - began, node.cpu_seconds() - cpu_before
    print(
        f"{options.restarts * options.seconds / seconds:.0f} restarts a second: {100 * cpu / seconds:.1f} % of a core, "
        f"{peak_megabytes(node):.0f} MB at most, {api.open_watches[PODS]} open watches of pods"
    )
