"""The addresses of the suite's network, and the commands that the tests run in it."""

import json
import socket
import time

from e2e.harness import REPOSITORY, wait_until

EXAMPLES = REPOSITORY / "examples"
CHART = EXAMPLES / "kubernetes/corten"
HOST = "10.77.0.1"
NODE = "10.77.0.2"
POD_NETWORK = "10.244.0.0/24"
SERVICE_NETWORK = "10.96.0.0/16"
SHELL_PORT = 2222
# Emulation is slow, so this only ends a run that is stuck.
TIMEOUT = 900
STARTED = time.monotonic()


def run_on_node(script):
    with socket.create_connection((NODE, SHELL_PORT), timeout=TIMEOUT) as shell:
        shell.sendall(f"set -e\n{script}\necho succeeded\n".encode())
        shell.shutdown(socket.SHUT_WR)
        output = shell.makefile(errors="replace").read()
    if not output.endswith("succeeded\n"):
        raise ChildProcessError(f"a script failed on the node: {output}")
    return output.removesuffix("succeeded\n")


def expect(condition, subject):
    """Waits for a condition, and reports the progress."""
    wait_until(condition, subject, TIMEOUT, interval=3)
    print(f"{time.monotonic() - STARTED:5.0f} s  {subject}")


def create_namespace(api, name, pod_security):
    api.create(
        {
            "kind": "Namespace",
            "metadata": {"name": name, "labels": {"pod-security.kubernetes.io/enforce": pod_security}},
        }
    )
    expect(lambda: api.get(name, "serviceaccount/default"), f"the namespace {name} admits {pod_security} pods")


def helm(api, action, namespace, values):
    """Installs or upgrades the release `corten`. All pods must fit on one CPU."""
    values = {"resources": {"requests": {"cpu": "100m"}}, "preUpgradeValidation": {"deadlineSeconds": TIMEOUT}} | values
    command = f"helm {action} --namespace={namespace} --timeout={TIMEOUT}s --values=- corten"
    api.run(command, CHART, text=json.dumps(values), timeout=None)
