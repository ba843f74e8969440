"""The Kubernetes components against kube-apiserver, with only the documented permissions.

Covers each discovery role, custom resources, logs, events, rules and attributes, across a token rotation and a restart.
"""

import json
from collections import Counter

import cramjam
import pytest

from e2e.harness import Response, http, wait_until
from e2e.harness.programs import KUBERNETES
from e2e.harness.wire import fields
from e2e.kubernetes.cluster import ACCOUNT, HOST, ApiServer, create_bridge
from e2e.kubernetes.manifests import MONITORING, event, monitored_service, pod
from e2e.kubernetes.mock_kubelet import MockKubelet

pytestmark = [
    pytest.mark.suite("kubernetes", part="kubernetes"),
    pytest.mark.needs(KUBERNETES),
    pytest.mark.namespaces("net"),
]

READABLE = [
    ([""], ["pods", "pods/log", "services", "endpoints", "nodes", "namespaces", "events", "secrets", "configmaps"]),
    (["discovery.k8s.io", "networking.k8s.io"], ["endpointslices", "ingresses"]),
    (["apps"], ["replicasets"]),
    ([MONITORING, "monitoring.grafana.com"], ["*"]),
]
CUSTOM_RESOURCES = [
    *((MONITORING, "v1", kind) for kind in ("ServiceMonitor", "PodMonitor", "Probe", "PrometheusRule")),
    (MONITORING, "v1alpha1", "ScrapeConfig"),
    ("monitoring.grafana.com", "v1alpha2", "PodLogs"),
]
# The number of targets of each role. The API server adds its own service.
ROLES = {"node": 1, "pod": 2, "service": 2, "endpoints": 2, "endpointslice": 2, "ingress": 1}
SHORT_LIVED_PODS = 500


def format_config(kubeconfig, kubelet, ca_file, backend):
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
		endpoint = "{HOST}:4318"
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


class ReceivedData:
    """A handler that stands in for Loki, remote write, OTLP, a ruler and a scrape target."""

    def __init__(self):
        self.lines, self.series, self.otlp_requests, self.rules = [], [], [], {}

    def __call__(self, request):
        if request.method == "GET":
            return {name: [group] for name, group in self.rules.items()} if "/rules" in request.path else "works 1\n"
        if "/rules/" in request.path:
            self.rules[request.path.split("/rules/")[1]] = json.loads(request.body)
            return Response(202)

        if request.path == "/loki/api/v1/push":
            for stream in fields(bytes(cramjam.snappy.decompress_raw(request.body)), 1):
                self.lines.extend(fields(entry, 2)[0].decode() for entry in fields(stream, 2))
        elif request.path == "/api/v1/write":
            for series in fields(request.decompressed(), 1):
                self.series.append(
                    {fields(pair, 1)[0].decode(): fields(pair, 2)[0].decode() for pair in fields(series, 1)}
                )
        else:
            self.otlp_requests.append(request.body.decode())
        return None


class MonitoredCluster:
    def __init__(self, testbed):
        create_bridge(testbed)
        self.api, self.kubelet, self.received = ApiServer(testbed), MockKubelet(), ReceivedData()
        self.token_file = testbed.directory / "token"
        self.start_api_server(token="first")
        kubelet = testbed.backend(self.kubelet, host=HOST, tls=self.api.certificates.server_context())
        backend = testbed.backend(self.received, host="0.0.0.0")

        for resource in CUSTOM_RESOURCES:
            self.api.define(*resource)
        verbs = ["get", "list", "watch"]
        self.api.grant(
            *({"apiGroups": groups, "resources": resources, "verbs": verbs} for groups, resources in READABLE)
        )
        self.api.create(*monitored_service(backend.port, kubelet.port))

        kubeconfig = self.api.write_kubeconfig("corten.conf", tokenFile=str(self.token_file))
        config = format_config(
            kubeconfig, kubelet.tls_url, self.api.certificates.ca_file, f"http://127.0.0.1:{backend.port}"
        )
        self.node = testbed.node(
            config, flags={"stability.level": "experimental"}, environment={"KUBECONFIG": kubeconfig}
        )
        self.kubelet.pods.append(pod("web-1"))

    def start_api_server(self, token):
        """Invalidates the previous token of the service account."""
        self.api.tokens = {old: user for old, user in self.api.tokens.items() if ACCOUNT not in user}
        self.api.tokens[token] = f"{ACCOUNT},2"
        self.token_file.write_text(token)
        self.api.start()

    def targets(self, component):
        """The addresses that a discovery component exports."""
        exports = self.node.request(f"/api/v0/web/components/discovery.{component}").json()["exports"]
        targets = (
            {pair["key"]: pair["value"]["value"] for pair in one["value"]} for one in exports[0]["value"]["value"]
        )
        return sorted(target["__address__"] for target in targets)

    def wait_for_targets(self, component, count):
        wait_until(lambda: len(self.targets(component)) == count, f"discovery.{component} has {count} targets")

    def check_delivery(self, text):
        """Produces a log line, an event and an OTLP request, and waits until all arrive."""
        lines, otlp_requests = self.received.lines, self.received.otlp_requests
        self.kubelet.write("shop/web-1/main", f"web {text}")
        self.api.create(event(text))
        wait_until(lambda: f"web {text}" in lines, f"the log line {text!r} arrives")
        wait_until(lambda: any(f'msg="{text}"' in line for line in lines), f"the event {text!r} arrives")

        logs = {"resourceLogs": [{"resource": {}, "scopeLogs": [{"logRecords": [{"body": {"stringValue": text}}]}]}]}
        http(f"http://{HOST}:4318/v1/logs", json=logs)
        wait_until(
            lambda: any(text in body and "web-1" in body for body in otlp_requests), f"{text!r} has its pod's name"
        )


@pytest.fixture(scope="module")
def cluster(module_testbed):
    return MonitoredCluster(module_testbed)


@pytest.fixture(autouse=True)
def no_forbidden_request_and_no_duplicate_line(cluster):
    yield
    assert not cluster.api.forbidden_requests()
    assert not [line for line, count in Counter(cluster.received.lines).items() if count > 1]


@pytest.mark.parametrize("role", ROLES)
def test_discovery_finds_the_targets_of_a_role(cluster, role):
    cluster.wait_for_targets(f"kubernetes.{role}", ROLES[role])


def test_discovery_finds_the_pods_of_a_kubelet(cluster):
    cluster.wait_for_targets("kubelet.one", 1)


@pytest.mark.parametrize("job", ["web", "shop/web", "probe/shop/web", "scrapeConfig/shop/web/static/0"])
def test_operator_resource_is_scraped(cluster, job):
    series = cluster.received.series
    wait_until(lambda: any(one["__name__"] == "works" and one["job"] == job for one in series), f"{job} is scraped")


def test_prometheus_rule_reaches_the_ruler(cluster):
    wait_until(lambda: cluster.received.rules, "the ruler has the rules")


def test_podlogs_resource_selects_a_log(cluster):
    cluster.kubelet.write("shop/db-1/main", "db line")
    wait_until(lambda: "db line" in cluster.received.lines, "the log line arrives")


def test_components_resume_after_a_restart_with_a_new_token(cluster):
    cluster.wait_for_targets("kubernetes.pod", 2)
    cluster.check_delivery("before")

    cluster.api.process.kill()
    cluster.start_api_server(token="second")
    cluster.api.create(pod("new-1", "192.0.2.3"))
    cluster.api.delete(pod("db-1"))
    wait_until(lambda: cluster.targets("kubernetes.pod")[-1].startswith("192.0.2.3"), "the new pod is discovered")
    cluster.check_delivery("after")


def test_discovery_follows_many_short_lived_pods(cluster):
    pods = [pod(f"many-{number}", f"10.0.{number // 250}.{number % 250}") for number in range(SHORT_LIVED_PODS)]
    cluster.api.create(*pods)
    cluster.wait_for_targets("kubernetes.pod", len(pods) + 2)

    for manifest in pods:
        cluster.api.delete(manifest)
    cluster.wait_for_targets("kubernetes.pod", 2)
