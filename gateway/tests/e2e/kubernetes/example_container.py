"""Checks that the configurations from Grafana's `k8s-monitoring` and `alloy` charts start with all components
healthy.

Each example runs in its own container without a network. It gets the arguments, variables, mounts and capabilities
that the chart gives Alloy, a small mock cluster, and a backend that accepts everything.

Usage: examples.py PATH_OF_CORTEN FOLDER_OF_THE_CHART [PART_OF_A_NAME]
"""

import base64
import concurrent.futures
import contextlib
import glob
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import yaml
from cluster import until
from standin import Handler, Standin

LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
AT_ONCE = 4
SETTLED = 5  # seconds in which a component may fail that was well at first
PATIENCE = 30  # seconds until one that is not well counts
ADMIN = "http://127.0.0.1:12345"
ADDRESS = "10.0.0.1"
REGION = "eu-west-1"
ACCOUNT = "/run/secrets/kubernetes.io/serviceaccount"

# Alloy also rejects these: the first for its database address, and the second for a flag.
REFUSED = ("features/integrations/mysql/alloy-metrics.alloy", "engine-flags-values.yaml")
DATABASES = (":3306", ":5432")  # which nobody plays here: that they are missing counts as well


def main(corten, chart, part=""):
    with tempfile.TemporaryDirectory() as folder:
        key = subprocess.run([corten, "cluster", "key"], check=True, capture_output=True, text=True).stdout
        make = rendered if os.path.isdir(f"{chart}/ci") else documented
        jobs = make(chart, part, corten, folder, key)
        if not jobs:
            raise SystemExit(f"there are no configurations in {chart}")
        with concurrent.futures.ThreadPoolExecutor(AT_ONCE) as pool:
            runs = wrong = 0
            for name, found in zip(jobs, pool.map(contained, jobs.values()), strict=True):
                runs += not found
                if found and name in REFUSED:
                    print(f"{name} is refused, as by Alloy", flush=True)
                elif found:
                    wrong += 1
                    print(f"{name}\n  " + "\n  ".join(found), flush=True)
    print(f"{runs} of {len(jobs)} configurations run, and all of their components are well")
    raise SystemExit(wrong > 0)


def documented(chart, part, corten, folder, key):
    """Returns the documented examples of `k8s-monitoring`, by name."""
    examples = f"{chart}/docs/examples"
    files = sorted(glob.glob(f"{examples}/**/*.alloy", recursive=True))
    files = [file for file in files if "windows" not in file and part in file]
    certify(folder, files)
    objects = {place: load(place) for place in {os.path.dirname(file) for file in files}}
    return {os.path.relpath(file, examples): job(file, objects[os.path.dirname(file)], corten, folder, key) for file in files}


def rendered(chart, part, corten, folder, key):
    """Renders the `alloy` chart with each of its test values files that yields a configuration."""
    certify(folder, [])
    jobs = {}
    for values in sorted(glob.glob(f"{chart}/ci/*{part}*-values.yaml")):
        output = subprocess.check_output(["helm", "template", "alloy", chart, "--values", values], text=True)
        things = [thing for thing in yaml.load_all(output, LOADER) if thing]
        pods = (thing["spec"]["template"]["spec"] for thing in things if thing["kind"] in ("DaemonSet", "Deployment", "StatefulSet"))
        container = next(one for pod in pods for one in pod["containers"] if one["name"] == "alloy")
        files = {f"/etc/alloy/{name}": text for thing in things if thing["kind"] == "ConfigMap" for name, text in thing["data"].items()}
        if container["args"][1] not in files:
            continue
        is_clustered = "--cluster.enabled=true" in container["args"]
        jobs[os.path.basename(values)] = {
            "corten": os.path.realpath(corten),
            "folder": folder,
            "arguments": container["args"] + ["--cluster.key-file=/etc/corten/key"] * is_clustered,
            "environment": {variable["name"]: variable.get("value", "one") for variable in container["env"]},
            "capabilities": container.get("securityContext", {}).get("capabilities", {}).get("add"),
            "files": {**files, "/etc/corten/key": key},
            "secrets": {},
        }
    return jobs


def load(place):
    """Parses only the manifests that concern Alloy, because parsing all the YAML is slow."""
    with open(f"{place}/output.yaml") as file:
        texts = re.split(r"^---$", file.read(), flags=re.MULTILINE)
    wanted = re.compile(r"^kind: (Alloy|Secret)$|^  name: .*release-info$", re.MULTILINE)
    return [yaml.load(text, LOADER) for text in texts if wanted.search(text)]


def certify(folder, files):
    """Creates a certificate for every host in the files."""
    hosts = {"kubernetes.default.svc", f"ec2.{REGION}.amazonaws.com"}
    for file in files:
        with open(file) as opened:
            text = opened.read()
        hosts.update(re.findall(r'"(?:https?://)?([a-z][a-z0-9-]*(?:\.[a-z0-9-]+)+)[:/"]', text))
        hosts.update(f"ec2.{region}.amazonaws.com" for region in re.findall(r'region\s*=\s*"([^"]+)"', text))
    names = ",".join(["IP:127.0.0.1", *(f"DNS:{host}" for host in sorted(hosts))])
    command = "openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=cluster -addext basicConstraints=CA:FALSE"
    command = [*command.split(), "-addext", f"subjectAltName={names}"]
    subprocess.run([*command, "-keyout", f"{folder}/key", "-out", f"{folder}/cert"], check=True, capture_output=True)


def secrets(text, objects, folder):
    """Returns the secrets that the chart creates or expects."""

    def value(key):
        if key in ("ca", "cert", "key"):
            with open(f"{folder}/{key.replace('ca', 'cert')}") as file:
                return file.read()
        return {"host": "http://backend.example", "url": "backend.example:80"}.get(key.split("-")[-1], "1234")

    found = {}
    for thing in objects:
        if thing["kind"] == "Secret":
            data = {key: base64.b64encode(value.encode()).decode() for key, value in thing.get("stringData", {}).items()}
            found[thing["metadata"]["name"]] = {**(thing.get("data") or {}), **data}
    for label, body in re.findall(r'^\s*remote\.kubernetes\.secret "(\w+)" \{(.*?)\}', text, re.DOTALL | re.MULTILINE):
        name = re.search(r'name\s*=\s*"([^"]+)"', body)[1]
        for key in re.findall(rf'remote\.kubernetes\.secret\.{label}\.data\["([^"]+)"\]', text):
            found.setdefault(name, {}).setdefault(key, base64.b64encode(value(key).encode()).decode())
    return found


def job(file, objects, corten, folder, key):
    """Returns the specification of a container."""
    with open(file) as opened:
        text = opened.read()
    stem = os.path.basename(file).removesuffix(".alloy")
    alloys = [thing for thing in objects if thing["kind"] == "Alloy"]
    own = next((thing for thing in alloys if thing["metadata"]["name"].endswith(stem)), {"spec": {}})
    alloy = own["spec"].get("alloy", {})
    known = secrets(text, objects, folder)
    fields = {"metadata.name": "corten-0", "metadata.namespace": "default", "spec.nodeName": "one"}
    environment = {"HOSTNAME": "one", "K8S_NODE_NAME": "one", "ALLOY_DEPLOY_MODE": "helm"}
    # Set the variables of an EKS pod, so that instance metadata is not queried.
    environment |= {"AWS_REGION": REGION, "AWS_ACCESS_KEY_ID": "me", "AWS_SECRET_ACCESS_KEY": "hidden"}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    for variable in alloy.get("extraEnv", []):
        source = variable.get("valueFrom", {})
        value = variable.get("value", fields.get(source.get("fieldRef", {}).get("fieldPath"), "1234"))
        environment[variable["name"]] = value
    arguments = ["run", "/etc/alloy/config.alloy", f"--storage.path={alloy.get('storagePath', '/tmp/alloy')}"]
    arguments += ["--server.http.listen-addr=0.0.0.0:12345", "--server.http.ui-path-prefix=/"]
    clustering = alloy.get("clustering", {})
    if clustering.get("enabled"):
        arguments += ["--cluster.enabled=true", "--cluster.join-addresses=alloy-cluster"]
        arguments += [f"--cluster.name={clustering['name']}"] if "name" in clustering else []
        arguments += ["--cluster.key-file=/etc/corten/key"]
    if "stabilityLevel" in alloy:
        arguments.append(f"--stability.level={alloy['stabilityLevel']}")
    release = next((thing["data"] for thing in objects if thing["metadata"]["name"].endswith("release-info")), {})
    security = alloy.get("securityContext", {})
    return {
        "corten": os.path.realpath(corten),
        "folder": folder,
        "arguments": arguments,
        "environment": environment,
        "capabilities": None if security.get("privileged") else security.get("capabilities", {}).get("add"),
        "files": {
            "/etc/alloy/config.alloy": text,
            "/etc/corten/key": key,
            **{f"/etc/release-info/{name}": value for name, value in release.items()},
        },
        "secrets": known,
    }


def contained(job):
    """Runs a configuration in a container and returns its problems."""
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
    command = [*unshare, sys.executable, "-B", __file__, "--inside"]
    done = subprocess.run(command, check=False, input=json.dumps(job), capture_output=True, text=True)
    if done.returncode:
        return [f"the test failed: {done.stderr}"]
    return json.loads(done.stdout)


# === inside of the container ===


class Everything(Handler):
    """The mock API server and a backend that accepts everything."""

    def do_GET(self):
        # Return no rules and no targets.
        for end, empty in (("/config/v1/rules", b"{}"), ("/discovery", b"[]")):
            if self.path.endswith(end):
                return self.answer(200, empty)
        return super().do_GET()

    def do_POST(self):
        if self.headers.get("Transfer-Encoding") == "chunked":
            while size := int(self.rfile.readline(), 16):
                self.rfile.read(size + 2)
            self.rfile.readline()
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        if b"grant_type=" in body:
            return self.answer(200, b'{"access_token": "1234", "token_type": "Bearer", "expires_in": 3600}')
        # An empty EC2 response must still be XML.
        answer = b"<None/>" if body.startswith(b"Action=") else b""
        return self.answer(200, answer, self.headers.get("Content-Type") or "text/plain")

    do_PUT = do_POST


def inside(job):
    root = f"{job['folder']}/root"
    with contextlib.suppress(FileExistsError):
        os.mkdir(root)
    connect()
    furnish(root, job)
    threading.Thread(target=answer_names, daemon=True).start()
    certificate = (f"{job['folder']}/cert", f"{job['folder']}/key")
    api = Standin(("127.0.0.1", 443), certificate, Everything)
    for kind, thing in cluster(job["secrets"]):
        api.set(kind, thing)
    Standin(("127.0.0.1", 10250), certificate, Everything)
    text = job["files"][job["arguments"][1]]
    taken = set(re.findall(r'endpoint\s*=\s*"0\.0\.0\.0:(\d+)"|listen_port\s*=\s*"?(\d+)', text))
    taken = {port for ports in taken for port in ports}
    for port in {"80", *re.findall(r"https?://[a-z0-9.-]+:(\d+)", text)} - taken - {"443"}:
        Standin(("127.0.0.1", int(port)), handler=Everything)
    command = ["chroot", root, "/corten", *job["arguments"]]
    if job["capabilities"]:
        kept = ",".join(f"+{name.lower()}" for name in job["capabilities"])
        command = ["setpriv", "--no-new-privs", f"--bounding-set=-all,{kept}", *command]
    service = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "443", "HOME": "/root"}
    environment = {"PATH": "/usr/bin:/usr/sbin", **service, **job["environment"]}
    with open(f"{root}/tmp/log", "w+") as log:
        gateway = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        wrong = problems(gateway)
        if gateway.poll() is not None:
            log.seek(0)
            wrong = [f"it ended with {gateway.returncode}:", *log.read().splitlines()[-30:]]
        gateway.kill()
        gateway.wait()
    return wrong


def problems(gateway):
    """Returns the problems of the components once their health has settled."""

    def ask(path):
        with contextlib.suppress(OSError):
            return urllib.request.urlopen(ADMIN + path, timeout=5).read()

    try:
        until("it is ready", lambda: ask("/-/ready") or gateway.poll() is not None)
    except SystemExit:
        return ["it does not become ready"]
    begin, wrong = time.monotonic(), []
    while gateway.poll() is None and time.monotonic() < begin + PATIENCE:
        status = json.loads(ask("/api/v0/status") or "{}")
        wrong = [f"{it['component']}: {it['message']}" for it in status.get("problems", [])]
        wrong = [text for text in wrong if not any(port in text for port in DATABASES)]
        if not wrong and time.monotonic() > begin + SETTLED:
            break
        time.sleep(0.5)
    return wrong


def connect():
    """Brings up loopback and a second, unconnected interface, as in a pod."""
    for command in (
        "link set lo up",
        "link add eth0 type veth peer name nowhere",
        f"addr add {ADDRESS}/24 dev eth0",
        "link set eth0 up",
        "link set nowhere up",
    ):
        subprocess.run(["ip", *command.split()], check=True)


def furnish(root, job):
    """Builds a root directory with the contents of the image and the chart's mounts."""

    def mount(*arguments):
        subprocess.run(["mount", *arguments], check=True)

    mount("-t", "tmpfs", "tmpfs", root)
    folders = "dev etc/ssl/certs host proc run sys tmp usr var/lib/alloy var/lib/docker/containers var/log/journal root"
    for folder in folders.split():
        os.makedirs(f"{root}/{folder}")
    for name in ("bin", "lib", "lib64", "sbin"):
        os.symlink(f"usr/{name}", f"{root}/{name}")
    os.symlink("/run", f"{root}/var/run")
    for device in ("null", "urandom", "zero"):
        open(f"{root}/dev/{device}", "w").close()
        mount("--bind", f"/dev/{device}", f"{root}/dev/{device}")
    open(f"{root}/corten", "w").close()
    mount("--bind", job["corten"], f"{root}/corten")
    mount("--bind", "-o", "ro", "/usr", f"{root}/usr")
    mount("-t", "proc", "proc", f"{root}/proc")
    mount("-t", "sysfs", "-o", "ro", "sysfs", f"{root}/sys")
    for name, place in (("proc", "/proc"), ("sys", "/sys"), ("root", "/")):
        os.symlink(place, f"{root}/host/{name}")
    with open(f"{job['folder']}/cert") as file:
        certificate = file.read()
    files = {
        "/etc/resolv.conf": "nameserver 127.0.0.1\nsearch default.svc.cluster.local\noptions ndots:1\n",
        "/etc/hosts": "127.0.0.1 localhost\n",
        "/etc/nsswitch.conf": "hosts: files dns\n",
        "/etc/passwd": "root:x:0:0:root:/root:/bin/sh\n",
        "/etc/ssl/certs/ca-certificates.crt": certificate,
        f"{ACCOUNT}/ca.crt": certificate,
        f"{ACCOUNT}/token": "token",
        f"{ACCOUNT}/namespace": "default",
        "/var/log/pods/default_web_1/main/0.log": "2026-01-01T00:00:00Z stdout F a line\n",
        **job["files"],
    }
    for path, text in files.items():
        os.makedirs(os.path.dirname(root + path), exist_ok=True)
        with open(root + path, "w") as file:
            file.write(text)


def answer_names():
    """Resolves every name to this machine."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 53))
        while True:
            question, sender = server.recvfrom(4096)
            end = question.index(b"\0", 12) + 5
            is_address = question[end - 4 : end - 2] == b"\0\1"
            head = question[:2] + b"\x81\x80\0\1" + (b"\0\1" if is_address else b"\0\0") + b"\0\0\0\0"
            answer = b"\xc0\x0c\0\1\0\1\0\0\0\x1e\0\4\x7f\0\0\1" if is_address else b""
            server.sendto(head + question[12:end] + answer, sender)


def cluster(known):
    """Creates a cluster with one node, one pod and the secrets."""
    address = {"type": "InternalIP", "address": "127.0.0.1"}
    endpoint = {"kubeletEndpoint": {"Port": 10250}}
    yield "/api/v1/nodes", {"metadata": {"name": "one"}, "status": {"addresses": [address], "daemonEndpoints": endpoint}}
    for space in ("default", "kube-system"):
        yield "/api/v1/namespaces", {"metadata": {"name": space, "uid": space}}
    container = {"name": "main", "image": "web:1", "ports": [{"name": "http", "containerPort": 80}]}
    state = {"name": "main", "ready": True, "restartCount": 0, "image": "web:1", "imageID": "", "state": {"running": {}}}
    status = {"phase": "Running", "podIP": "127.0.0.1", "containerStatuses": [{**state, "containerID": "containerd://1"}]}
    status["conditions"] = [{"type": "Ready", "status": "True"}]
    metadata = {"name": "web", "namespace": "default", "uid": "1", "labels": {"app": "web"}}
    yield "/api/v1/pods", {"metadata": metadata, "spec": {"nodeName": "one", "containers": [container]}, "status": status}
    for name, data in known.items():
        # Cover every namespace that the examples use.
        for space in ("default", "monitoring", "mysql", "postgresql", "staging", "tempo"):
            yield "/api/v1/secrets", {"metadata": {"name": name, "namespace": space}, "data": data}


if __name__ == "__main__":
    if sys.argv[1:] == ["--inside"]:
        json.dump(inside(json.load(sys.stdin)), sys.stdout)
    else:
        main(*sys.argv[1:])
