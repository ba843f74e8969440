"""The configurations of Grafana's `k8s-monitoring` and `alloy` charts start with all components healthy.

CHART=DIR is the directory of either chart. Each example runs in its own container without a network, with the
arguments, variables, mounts and capabilities that the chart gives Alloy.
"""

import base64
import json
import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from e2e.harness import REPOSITORY, Certificates, run
from e2e.harness.programs import E2E, KUBERNETES

pytestmark = [
    pytest.mark.suite("chart-examples"),
    pytest.mark.manual("needs a checkout of one of Grafana's charts"),
    pytest.mark.needs(KUBERNETES, "ip", "root"),
]

CHART = REPOSITORY / os.environ["CHART"] if os.environ.get("CHART") else None
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
PARALLEL_CONTAINERS = 4
REGION = "eu-west-1"
KEY_FILE = "/etc/corten/key"
# Alloy also rejects these: the first for its database address, and the second for a flag.
INVALID_EXAMPLES = ("docs/examples/features/integrations/mysql/alloy-metrics.alloy", "ci/engine-flags-values.yaml")


def find_examples():
    if not CHART:
        return []
    files = CHART.glob("ci/*-values.yaml" if (CHART / "ci").is_dir() else "docs/examples/**/*.alloy")
    names = sorted(str(file.relative_to(CHART)) for file in files)
    return [name for name in names if name.startswith("ci/") or "windows" not in name]


def find_hosts(text):
    """The names that a configuration may connect to."""
    hosts = re.findall(r'"(?:https?://)?([a-z][a-z0-9]*(?:-[a-z0-9]+)*(?:\.[a-z0-9]+(?:-[a-z0-9]+)*)+)[:/"]', text)
    regions = [REGION, *re.findall(r'region\s*=\s*"([a-z0-9-]+)"', text)]
    return {"kubernetes.default.svc", *hosts, *(f"ec2.{region}.amazonaws.com" for region in regions)}


def render_alloy_chart(values):
    """Returns the container for a file of test values, unless the chart yields no configuration for it."""
    output = run(KUBERNETES.path / "bin/helm", "template", "alloy", CHART, "--values", values).stdout
    manifests = [manifest for manifest in yaml.load_all(output, LOADER) if manifest]
    pods = (
        one["spec"]["template"]["spec"]
        for one in manifests
        if one["kind"] in ("DaemonSet", "Deployment", "StatefulSet")
    )
    container = next(one for pod in pods for one in pod["containers"] if one["name"] == "alloy")
    config_maps = (one["data"] for one in manifests if one["kind"] == "ConfigMap")
    files = {f"/etc/alloy/{name}": text for data in config_maps for name, text in data.items()}
    if container["args"][1] not in files:
        return None
    return {
        "arguments": container["args"],
        "environment": {variable["name"]: variable.get("value", "one") for variable in container["env"]},
        "capabilities": container.get("securityContext", {}).get("capabilities", {}).get("add"),
        "files": files,
        "secrets": {},
    }


def load_manifests(path):
    """Parses only the manifests that concern Alloy, because parsing all the YAML is slow."""
    documents = re.split(r"(?m)^---$", path.read_text())
    wanted = re.compile(r"(?m)^kind: (Alloy|Secret)$|^  name: .*release-info$")
    return [yaml.load(document, LOADER) for document in documents if wanted.search(document)]


def find_secrets(config, manifests, certificates):
    """Returns the secrets that the chart creates or expects."""

    def encode(text):
        return base64.b64encode(text.encode()).decode()

    def invent(key):
        if key in ("ca", "cert", "key"):
            return Path(getattr(certificates, f"{key}_file")).read_text()
        return {"host": "http://backend.example", "url": "backend.example:80"}.get(key.split("-")[-1], "1234")

    secrets = {}
    for secret in (one for one in manifests if one["kind"] == "Secret"):
        strings = {key: encode(value) for key, value in secret.get("stringData", {}).items()}
        secrets[secret["metadata"]["name"]] = (secret.get("data") or {}) | strings
    for label, body in re.findall(r'(?ms)^\s*remote\.kubernetes\.secret "(\w+)" \{(.*?)\}', config):
        name = re.search(r'name\s*=\s*"([^"]+)"', body)[1]
        for key in re.findall(rf'remote\.kubernetes\.secret\.{label}\.data\["([^"]+)"\]', config):
            secrets.setdefault(name, {}).setdefault(key, encode(invent(key)))
    return secrets


def read_monitoring_example(file, certificates):
    """Returns the container for a documented example of `k8s-monitoring`."""
    config, manifests = file.read_text(), load_manifests(file.with_name("output.yaml"))
    resources = (one for one in manifests if one["kind"] == "Alloy" and one["metadata"]["name"].endswith(file.stem))
    alloy = next(resources, {"spec": {}})["spec"].get("alloy", {})

    fields = {"metadata.name": "corten-0", "metadata.namespace": "default", "spec.nodeName": "one"}
    environment = {"HOSTNAME": "one", "K8S_NODE_NAME": "one", "ALLOY_DEPLOY_MODE": "helm"}
    # With the variables of an EKS pod, Corten does not query instance metadata.
    environment |= {"AWS_REGION": REGION, "AWS_ACCESS_KEY_ID": "me", "AWS_SECRET_ACCESS_KEY": "hidden"}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    for variable in alloy.get("extraEnv", []):
        field = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
        environment[variable["name"]] = variable.get("value", fields.get(field, "1234"))

    arguments = ["run", "/etc/alloy/config.alloy", f"--storage.path={alloy.get('storagePath', '/tmp/alloy')}"]
    arguments += ["--server.http.listen-addr=0.0.0.0:12345", "--server.http.ui-path-prefix=/"]
    if (clustering := alloy.get("clustering", {})).get("enabled"):
        arguments += ["--cluster.enabled=true", "--cluster.join-addresses=alloy-cluster"]
        arguments += [f"--cluster.name={clustering['name']}"] if "name" in clustering else []
    if "stabilityLevel" in alloy:
        arguments.append(f"--stability.level={alloy['stabilityLevel']}")

    release = next((one["data"] for one in manifests if one["metadata"]["name"].endswith("release-info")), {})
    security = alloy.get("securityContext", {})
    return {
        "arguments": arguments,
        "environment": environment,
        "capabilities": None if security.get("privileged") else security.get("capabilities", {}).get("add"),
        "files": {"/etc/alloy/config.alloy": config}
        | {f"/etc/release-info/{name}": text for name, text in release.items()},
        "secrets": find_secrets(config, manifests, certificates),
    }


def run_example(corten, directory, file):
    """Returns the finished process of the container, or None if the example has no configuration."""
    certificates = Certificates(directory, *find_hosts(file.read_text()))
    container = read_monitoring_example(file, certificates) if file.suffix == ".alloy" else render_alloy_chart(file)
    if not container:
        return None
    container["files"][KEY_FILE] = run(corten, "cluster", "key").stdout
    if "--cluster.enabled=true" in container["arguments"]:
        container["arguments"].append(f"--cluster.key-file={KEY_FILE}")

    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
    command = [*unshare, sys.executable, "-B", "-m", "e2e.kubernetes.example_container", corten, directory]
    return run(*command, input=json.dumps(container), cwd=E2E.parent, check=False)


@pytest.fixture(scope="module")
def containers(request, module_testbed, corten):
    """Runs the selected examples in the background, because each mostly waits."""
    assert find_examples(), f"set CHART to the directory of the k8s-monitoring or alloy chart; {CHART} has no examples"
    names = [item.callspec.params["name"] for item in request.session.items]
    pool = ThreadPoolExecutor(PARALLEL_CONTAINERS)
    yield {name: pool.submit(run_example, corten, module_testbed.directory / name, CHART / name) for name in names}
    pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("name", find_examples() or ["none"])
def test_example_starts_with_healthy_components(containers, name):
    if not (process := containers[name].result()):
        pytest.skip("these values yield no configuration")
    assert process.returncode == 0 or name in INVALID_EXAMPLES, process.stderr
