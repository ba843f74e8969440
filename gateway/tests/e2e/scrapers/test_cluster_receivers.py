"""`k8sobjects`, `k8s_cluster` and leader election work against kube-apiserver, and through kills."""

import time

import pytest

from e2e.harness.programs import KUBERNETES
from e2e.kubernetes.cluster import start_control_plane
from e2e.scrapers.gateway import (
    KUBECONFIG_AUTH,
    Gateway,
    attributes,
    expect,
    scrapers_suite,
)

pytestmark = scrapers_suite(KUBERNETES)


@pytest.fixture
def api(testbed):
    api = start_control_plane(testbed)
    api.run("kubectl create deployment shop --image=shop --replicas=3")
    return api


def test_k8sobjects_watches_and_lists(testbed, api):
    def create_config_maps(first, end):
        api.create(*({"kind": "ConfigMap", "metadata": {"name": f"map-{number}"}} for number in range(first, end)))

    def start_gateway(*objects):
        receivers = {"k8sobjects": KUBECONFIG_AUTH | {"objects": objects}}
        return Gateway(testbed, logs=receivers, environment=api.environment)

    maps = {"name": "configmaps", "namespaces": ["default"]}
    create_config_maps(0, 1)
    watch = start_gateway(maps | {"mode": "watch"})
    expect("the watch starts", lambda: "reading" in watch.health("k8sobjects.default"))
    create_config_maps(1, 11)
    expect("changes arrive", lambda: watch.records)
    for first in range(11, 251, 80):
        create_config_maps(first, first + 40)
        watch.kill()
        create_config_maps(first + 40, first + 80)
        watch.start(wait=False)
    names = {f"map-{number}" for number in range(1, 251)}
    expect("three kills lose no change", lambda: {attributes(it)["event.name"] for it in watch.records} == names)
    reads = {(attributes(it)["event.name"], it["observedTimeUnixNano"]) for it in watch.records}
    assert len(reads) == len(names), "a change was committed twice"
    watch.kill()

    pull = start_gateway(maps, {"name": "deployments"}, {"name": "typo"})
    expect("all pages and groups are listed", lambda: len(pull.records) == 252)
    expect("an unknown resource is reported", lambda: 'no resource "typo"' in pull.health("k8sobjects.default"))


def test_k8s_cluster_reports_from_the_leader_only(testbed, api):
    receivers = {"k8s_cluster": KUBECONFIG_AUTH | {"k8s_leader_elector": "k8s_leader_elector"}}
    extensions = {"k8s_leader_elector": KUBECONFIG_AUTH | {"lease_name": "test", "lease_namespace": "default"}}
    leader = Gateway(testbed, receivers, extensions=extensions, environment=api.environment)
    expect("every kind is listed", lambda: "succeeded" in leader.health("k8s_cluster.default"))
    expect("the deployment is reported", lambda: leader.value("k8s.deployment.desired", "shop") == 3)
    standby = Gateway(testbed, receivers, extensions=extensions, environment=api.environment)
    api.run("kubectl scale deployment shop --replicas=5")
    expect("an update is reported", lambda: leader.value("k8s.deployment.desired", "shop") == 5)
    api.run("kubectl delete deployment shop")
    time.sleep(20)
    assert not standby.points, "the lease expired while its holder was running"
    leader.points.clear()
    expect("scrapes continue", lambda: leader.value("k8s.node.condition_ready", "node") == -1)
    assert leader.value("k8s.deployment.desired") is None, "a deleted object is still reported"
    leader.kill()
    expect("the standby takes over", lambda: standby.value("k8s.namespace.phase", "default") == 1)
    standby.check_kill("k8s.namespace.phase")
