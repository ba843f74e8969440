"""The Kubernetes objects of the suites."""

import time

from e2e.kubernetes.cluster import HOST

MONITORING = "monitoring.coreos.com"
NODES = 100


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


def monitored_service(port, kubelet_port):
    """Returns a service with one pod, and the resources that select its metrics and logs."""
    labels = {"app": "web"}
    metadata = {"name": "web", "namespace": "shop", "labels": labels}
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
        {"kind": "Service", "metadata": metadata, "spec": {"selector": labels, "ports": ports}},
        {
            "kind": "Endpoints",
            "metadata": metadata,
            "subsets": [{"addresses": [{"ip": HOST, "targetRef": target}], "ports": ports}],
        },
        {
            "kind": "EndpointSlice",
            "metadata": {**metadata, "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [HOST], "targetRef": target}],
            "ports": ports,
        },
        {"kind": "Ingress", "metadata": metadata, "spec": {"rules": [rule]}},
        {
            "kind": "Secret",
            "metadata": {"name": "login", "namespace": "shop"},
            "data": {"user": "bWU=", "password": "bWU="},
        },
        *(
            {"apiVersion": f"{MONITORING}/{version}", "kind": kind, "metadata": metadata, "spec": spec}
            for kind, version, spec in custom
        ),
        {
            "apiVersion": "monitoring.grafana.com/v1alpha2",
            "kind": "PodLogs",
            "metadata": metadata,
            "spec": {"selector": {"matchLabels": {"app": "db"}}, "namespaceSelector": {}},
        },
    ]


def realistic_pod(number, count, phase="Running"):
    """Returns a realistic pod with `count` containers, including settings, probes, conditions and managed fields."""
    name = f"shop-{number // 50}-{number:x}"
    labels = {"app.kubernetes.io/name": f"shop-{number // 50}", "app.kubernetes.io/part-of": "shop", "tier": "web"}
    metadata = {"name": name, "namespace": f"team-{number % 40}", "uid": f"{number:032x}", "labels": labels}
    metadata["annotations"] = {"prometheus.io/scrape": "true", "checksum/config": f"{number:064x}"}
    metadata["creationTimestamp"] = "2026-01-01T00:00:00Z"
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"shop-{number // 50}-5d4f", "uid": "u"}
    metadata["ownerReferences"] = [{**owner, "controller": True, "blockOwnerDeletion": True}]
    managed = {"manager": "kubelet", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    fields = {f"f:field-{at}": {".": {}, "f:name": {}, "f:value": {}} for at in range(40)}
    metadata["managedFields"] = [{**managed, "fieldsV1": {"f:spec": fields}}]
    containers, statuses = [], []
    for at in range(count):
        part, port = f"part-{at}", 8080 + at
        environment = [{"name": f"SETTING_{name}", "value": "something that is set"} for name in range(10)]
        probe = {"httpGet": {"path": "/ready", "port": port, "scheme": "HTTP"}, "periodSeconds": 10}
        container = {"name": part, "image": f"registry.example/shop/{part}:1.2.3", "env": environment}
        ports = [{"name": "http", "containerPort": port, "protocol": "TCP"}]
        containers.append({**container, "ports": ports, "readinessProbe": probe, "livenessProbe": probe})
        status = {"name": part, "image": container["image"], "imageID": f"sha256:{port:064x}", "restartCount": 0}
        running = phase == "Running"
        state = {"running": {"startedAt": "2026-01-01T00:00:05Z"}} if running else {"waiting": {}}
        statuses.append({**status, "ready": running, "containerID": f"containerd://{number:064x}", "state": state})
    status = {"phase": phase, "containerStatuses": statuses, "hostIP": f"10.1.0.{number % NODES}"}
    status["conditions"] = [{"type": kind, "status": "True"} for kind in ("Initialized", "Ready", "PodScheduled")]
    if phase == "Running":
        status["podIP"] = f"10.{2 + number // 62500 % 200}.{number // 250 % 250}.{number % 250}"
    spec = {"nodeName": f"node-{number % NODES}", "restartPolicy": "Always", "containers": containers}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}
