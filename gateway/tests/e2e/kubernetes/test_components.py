"""Tests the Kubernetes components against an API server, by checking the data that reaches a mock backend."""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cluster import HOST, Cluster, Kubelet, free, until
from wire import fields, unsnap

MONITORING = "monitoring.coreos.com"
READ = ["get", "list", "watch"]
RULES = [
    {
        "apiGroups": [""],
        "resources": ["pods", "pods/log", "services", "endpoints", "nodes", "namespaces"],
        "verbs": READ,
    },
    {"apiGroups": [""], "resources": ["events", "secrets", "configmaps"], "verbs": READ},
    {
        "apiGroups": ["discovery.k8s.io", "networking.k8s.io"],
        "resources": ["endpointslices", "ingresses"],
        "verbs": READ,
    },
    {"apiGroups": ["apps"], "resources": ["replicasets"], "verbs": READ},
    {"apiGroups": [MONITORING, "monitoring.grafana.com"], "resources": ["*"], "verbs": READ},
]
# The API server adds its own service.
ROLES = {"node": 1, "pod": 2, "service": 2, "endpoints": 2, "endpointslice": 2, "ingress": 1}
PODS = 500  # that come and go


class Backend(BaseHTTPRequestHandler):
    """A mock of Loki, remote write, OTLP, a ruler and a scrape target."""

    protocol_version = "HTTP/1.1"
    lines, series, resources, rules = [], [], [], {}

    def answer(self, status=200, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if "/rules" in self.path:
            groups = {name: [group] for name, group in self.rules.items()}
            return self.answer(200, json.dumps(groups).encode())
        return self.answer(200, b"works 1\n")

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/loki/api/v1/push":
            for stream in fields(unsnap(body), 1):
                self.lines.extend(fields(entry, 2)[0].decode() for entry in fields(stream, 2))
        elif self.path == "/api/v1/write":
            for series in fields(unsnap(body), 1):
                labels = [[fields(label, part)[0].decode() for part in (1, 2)] for label in fields(series, 1)]
                self.series.append(dict(labels))
        elif "/rules/" in self.path:
            self.rules[urllib.parse.unquote(self.path.split("/rules/")[1])] = json.loads(body)
            return self.answer(202)
        else:
            self.resources.append(body.decode())
        return self.answer()

    def log_message(self, *_):
        pass


def pod(name, address=HOST, port=80):
    container = {"name": "main", "image": "web:1", "ports": [{"name": "http", "containerPort": port}]}
    running = {
        "name": "main",
        "image": "web:1",
        "imageID": "",
        "ready": True,
        "restartCount": 0,
        "state": {"running": {}},
    }
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "labels": {"app": name.split("-")[0]}},
        "spec": {"nodeName": "one", "restartPolicy": "Always", "containers": [container]},
        "status": {
            "phase": "Running",
            "podIP": address,
            "containerStatuses": [{**running, "containerID": f"containerd://{name}"}],
        },
    }


def event(message):
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    about = {"kind": "Pod", "name": "web-1", "namespace": "shop"}
    metadata = {"name": message, "namespace": "shop"}
    return {"kind": "Event", "metadata": metadata, "involvedObject": about, "message": message, "lastTimestamp": moment}


def objects(port, kubelet_port):
    """Returns a service with one pod, and the resources that select its metrics and logs."""
    labels = {"app": "web"}
    of_web = {"name": "web", "namespace": "shop", "labels": labels}
    target = {"kind": "Pod", "name": "web-1", "namespace": "shop"}
    ports = [{"name": "http", "port": port, "protocol": "TCP"}]
    selector = {"matchLabels": labels}
    backend = {"service": {"name": "web", "port": {"name": "http"}}}
    rule = {"host": "localhost", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    password = {"username": {"name": "login", "key": "user"}, "password": {"name": "login", "key": "password"}}
    custom = [
        (
            "ServiceMonitor",
            "v1",
            {"selector": selector, "endpoints": [{"port": "http", "interval": "1s", "basicAuth": password}]},
        ),
        ("PodMonitor", "v1", {"selector": selector, "podMetricsEndpoints": [{"portNumber": port, "interval": "1s"}]}),
        (
            "Probe",
            "v1",
            {"interval": "1s", "prober": {"url": f"127.0.0.1:{port}"}, "targets": {"staticConfig": {"static": ["a"]}}},
        ),
        ("ScrapeConfig", "v1alpha1", {"scrapeInterval": "1s", "staticConfigs": [{"targets": [f"127.0.0.1:{port}"]}]}),
        ("PrometheusRule", "v1", {"groups": [{"name": "g", "rules": [{"record": "r", "expr": "up"}]}]}),
    ]
    return [
        {"kind": "Namespace", "metadata": {"name": "shop"}},
        {
            "kind": "Node",
            "metadata": {"name": "one"},
            "status": {
                "addresses": [{"type": "InternalIP", "address": HOST}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet_port}},
            },
        },
        pod("web-1", port=port),
        pod("db-1", "192.0.2.2"),
        {"kind": "Service", "metadata": of_web, "spec": {"selector": labels, "ports": ports}},
        {
            "kind": "Endpoints",
            "metadata": of_web,
            "subsets": [{"addresses": [{"ip": HOST, "targetRef": target}], "ports": ports}],
        },
        {
            "kind": "EndpointSlice",
            "metadata": {**of_web, "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [HOST], "targetRef": target}],
            "ports": ports,
        },
        {"kind": "Ingress", "metadata": of_web, "spec": {"rules": [rule]}},
        {
            "kind": "Secret",
            "metadata": {"name": "login", "namespace": "shop"},
            "data": {"user": "bWU=", "password": "bWU="},
        },
        *(
            {"apiVersion": f"{MONITORING}/{version}", "kind": kind, "metadata": of_web, "spec": spec}
            for kind, version, spec in custom
        ),
        {
            "apiVersion": "monitoring.grafana.com/v1alpha2",
            "kind": "PodLogs",
            "metadata": of_web,
            "spec": {"selector": {"matchLabels": {"app": "db"}}, "namespaceSelector": {}},
        },
    ]


def configuration(kubeconfig, kubelet, ca_file, backend, otlp):
    client = f'client {{\n\t\tkubeconfig_file = "{kubeconfig}"\n\t}}'
    discoveries = "".join(
        f'discovery.kubernetes "{role}" {{\n\trole = "{role}"\n\tkubeconfig_file = "{kubeconfig}"\n}}\n'
        for role in ROLES
    )
    operator = "".join(
        f'prometheus.operator.{kind} "all" {{\n\tforward_to = [prometheus.remote_write.out.receiver]\n\t{client}\n}}\n'
        for kind in ("servicemonitors", "podmonitors", "probes", "scrapeconfigs")
    )
    return f"""{discoveries}{operator}
discovery.kubelet "one" {{
	url = "{kubelet}"

	tls_config {{
		ca_file = "{ca_file}"
	}}
}}

discovery.relabel "web" {{
	targets = discovery.kubernetes.pod.targets

	rule {{
		source_labels = ["__meta_kubernetes_pod_label_app"]
		regex         = "web"
		action        = "keep"
	}}
}}

loki.source.kubernetes "web" {{
	targets    = discovery.relabel.web.output
	forward_to = [loki.write.out.receiver]
	{client}
}}

loki.source.podlogs "all" {{
	forward_to = [loki.write.out.receiver]
	{client}
}}

loki.source.kubernetes_events "all" {{
	forward_to = [loki.write.out.receiver]
	{client}
}}

loki.write "out" {{
	endpoint {{
		url        = "{backend}/loki/api/v1/push"
		batch_wait = "100ms"
	}}
}}

prometheus.remote_write "out" {{
	endpoint {{
		url = "{backend}/api/v1/write"
	}}
}}

mimir.rules.kubernetes "all" {{
	address = "{backend}"
}}

otelcol.receiver.otlp "in" {{
	http {{
		endpoint = "{HOST}:{otlp}"
	}}

	output {{
		logs = [otelcol.processor.k8sattributes.all.input]
	}}
}}

otelcol.processor.k8sattributes "all" {{
	auth_type = "kubeConfig"

	output {{
		logs = [otelcol.exporter.otlphttp.out.input]
	}}
}}

otelcol.exporter.otlphttp "out" {{
	encoding = "json"

	client {{
		endpoint    = "{backend}"
		compression = "none"
	}}
}}
"""


class Test:
    def __init__(self, corten, folder):
        self.folder, self.log = folder, open(f"{folder}/log", "w")
        self.cluster = Cluster(folder, self.log)
        self.corten, self.running = corten, None
        self.admin, self.otlp = free(), free()
        self.backend = ThreadingHTTPServer(("", 0), Backend)
        self.backend.daemon_threads = True
        self.backend.handle_error = lambda *_: None
        threading.Thread(target=self.backend.serve_forever, daemon=True).start()

    def page(self, path):
        try:
            return urllib.request.urlopen(f"http://127.0.0.1:{self.admin}{path}", timeout=10).read().decode()
        except OSError:
            return None

    def targets(self, component):
        """Returns the addresses that a component has discovered."""
        exports = json.loads(self.page(f"/api/v0/web/components/discovery.{component}"))["exports"]
        targets = exports[0]["value"]["value"]
        found = ({pair["key"]: pair["value"]["value"] for pair in target["value"]} for target in targets)
        return sorted(target["__address__"] for target in found)

    def use(self, token):
        """Rotates the service account token and invalidates the old one."""
        self.cluster.save_token(token)
        with open(f"{self.folder}/token", "w") as file:
            file.write(token)

    def start(self):
        self.use("first")
        self.cluster.start()
        self.cluster.define(MONITORING, "v1", "ServiceMonitor", "PodMonitor", "Probe", "PrometheusRule")
        self.cluster.define(MONITORING, "v1alpha1", "ScrapeConfig")
        self.cluster.define("monitoring.grafana.com", "v1alpha2", "PodLogs")
        subject = {"kind": "ServiceAccount", "name": "corten", "namespace": "default"}
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "corten"}
        self.cluster.create(
            {"kind": "ClusterRole", "metadata": {"name": "corten"}, "rules": RULES},
            {"kind": "ClusterRoleBinding", "metadata": {"name": "corten"}, "roleRef": role, "subjects": [subject]},
            *objects(self.backend.server_port, self.cluster.kubelet.server_port),
        )
        kubeconfig = f"{self.folder}/kubeconfig"
        with open(kubeconfig, "w") as file:
            cluster = {"server": self.cluster.url, "certificate-authority": self.cluster.authority}
            named = {
                "clusters": [{"name": "c", "cluster": cluster}],
                "users": [{"name": "c", "user": {"tokenFile": f"{self.folder}/token"}}],
                "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
            }
            json.dump({"apiVersion": "v1", "kind": "Config", "current-context": "c", **named}, file)
        with open(f"{self.folder}/config.alloy", "w") as file:
            kubelet = f"https://{HOST}:{self.cluster.kubelet.server_port}"
            backend = f"http://127.0.0.1:{self.backend.server_port}"
            file.write(configuration(kubeconfig, kubelet, self.cluster.authority, backend, self.otlp))
        command = [self.corten, "run", f"{self.folder}/config.alloy", "--stability.level=experimental"]
        command += [f"--server.http.listen-addr=127.0.0.1:{self.admin}", f"--storage.path={self.folder}/data"]
        environment = {**os.environ, "KUBECONFIG": kubeconfig}
        self.running = subprocess.Popen(command, stdout=self.log, stderr=self.log, env=environment)
        until("the gateway is ready", lambda: self.page("/-/ready"))

    def check(self):
        self.start()
        Kubelet.pods.append(pod("web-1"))
        found = {"kubelet.one": 1, **{f"kubernetes.{role}": count for role, count in ROLES.items()}}
        for component, count in found.items():
            has_found = lambda component=component, count=count: len(self.targets(component)) == count
            until(f"discovery.{component} has found {count}", has_found)
        for job in ("web", "shop/web", "probe/shop/web", "scrapeConfig/shop/web/static/0"):
            found = lambda job=job: any(it["__name__"] == "works" and it["job"] == job for it in Backend.series)
            until(f"{job} is scraped", found)
        until("the rules are at the ruler", lambda: Backend.rules)
        self.say("before")

        self.cluster.stop()
        self.use("second")
        self.cluster.start()
        self.cluster.create(pod("new-1", "192.0.2.3"))
        self.cluster.delete(pod("db-1"))
        until("pods have changed", lambda: self.targets("kubernetes.pod")[-1].startswith("192.0.2.3"))
        self.say("after")

        for number in range(PODS):
            self.cluster.create(pod(f"many-{number}", f"10.0.{number // 250}.{number % 250}"))
        until("all pods are there", lambda: len(self.targets("kubernetes.pod")) == PODS + 2)
        for number in range(PODS):
            self.cluster.delete(pod(f"many-{number}"))
        until("all pods are gone", lambda: len(self.targets("kubernetes.pod")) == 2)

        forbidden = self.cluster.find_forbidden_requests()
        assert not forbidden, forbidden
        twice = [line for line in set(Backend.lines) if Backend.lines.count(line) > 1]
        assert not twice, twice
        print("targets, monitors, rules, logs, events and attributes are right, through a new token and a restart")

    def say(self, text):
        """Produces a log line, an event and OTLP data, and waits until all arrive."""
        Kubelet.write("shop/web-1/main", f"web {text}")
        if text == "before":
            Kubelet.write("shop/db-1/main", f"db {text}")
            until("a log is read that PodLogs select", lambda: f"db {text}" in Backend.lines)
        self.cluster.create(event(text))
        until(f"a log is read, {text}", lambda: f"web {text}" in Backend.lines)
        until(f"an event is read, {text}", lambda: any(f'msg="{text}"' in line for line in Backend.lines))
        logs = {"resourceLogs": [{"resource": {}, "scopeLogs": [{"logRecords": [{"body": {"stringValue": text}}]}]}]}
        request = urllib.request.Request(f"http://{HOST}:{self.otlp}/v1/logs", json.dumps(logs).encode())
        request.add_header("Content-Type", "application/json")
        urllib.request.urlopen(request, timeout=10).read()
        until(f"a pod is known, {text}", lambda: any(text in it and "web-1" in it for it in Backend.resources))

    def end(self):
        if self.running:
            self.running.kill()
            self.running.wait()
        self.cluster.end()


def main():
    with tempfile.TemporaryDirectory() as folder:
        test = Test(*sys.argv[1:], folder)
        try:
            test.check()
        except BaseException:
            test.log.flush()
            with open(f"{folder}/log") as file:
                sys.stderr.write("".join(file.readlines()[-60:]))
            raise
        finally:
            test.end()


if __name__ == "__main__":
    os.environ["NO_PROXY"] = f"127.0.0.1,{HOST}"
    main()
