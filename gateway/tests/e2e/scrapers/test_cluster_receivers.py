"""Checks `k8s_cluster`, `k8sobjects` and leader election against kube-apiserver. Start it with `run`."""

import json
import os
import time

from harness import Gateway, attributes
from install_chart import PROCESSES, expect, run, start_control_plane

ACCESS = {"auth_type": "kubeConfig"}


def create_config_maps(numbers: range) -> None:
    items = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"map-{number}"}} for number in numbers]
    run("kubectl create --validate=false -f -", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def check_objects() -> None:
    maps = {"name": "configmaps", "namespaces": ["default"]}
    create_config_maps(range(1))
    watch = Gateway(12345, {}, {"k8sobjects": ACCESS | {"objects": [maps | {"mode": "watch"}]}})
    expect("the watch starts", lambda: "reading" in watch.health("k8sobjects.default"))
    create_config_maps(range(1, 11))
    expect("changes arrive", lambda: watch.records)
    for first in range(11, 251, 80):
        create_config_maps(range(first, first + 40))
        watch.kill()
        create_config_maps(range(first + 40, first + 80))
        watch.process = watch.start()
    names = {f"map-{number}" for number in range(1, 251)}
    expect("three kills lose no change", lambda: {attributes(it)["event.name"] for it in watch.records} == names)
    reads = {(attributes(it)["event.name"], it["observedTimeUnixNano"]) for it in watch.records}
    assert len(reads) == len(names), "a change was committed twice"
    watch.kill()

    pull = Gateway(12346, {}, {"k8sobjects": ACCESS | {"objects": [maps, {"name": "deployments"}, {"name": "typo"}]}})
    expect("all pages and groups are listed", lambda: len(pull.records) == 252)
    expect("an unknown resource is reported", lambda: 'no resource "typo"' in pull.health("k8sobjects.default"))
    pull.kill()


def check_cluster() -> None:
    receivers = {"k8s_cluster": ACCESS | {"k8s_leader_elector": "k8s_leader_elector"}}
    extensions = {"k8s_leader_elector": ACCESS | {"lease_name": "test", "lease_namespace": "default"}}
    leader = Gateway(12347, receivers, extensions=extensions)
    expect("every kind is listed", lambda: "succeeded" in leader.health("k8s_cluster.default"))
    expect("the deployment is reported", lambda: leader.value("k8s.deployment.desired", "shop") == 3)
    standby = Gateway(12348, receivers, extensions=extensions)
    run("kubectl scale deployment shop --replicas=5")
    expect("an update is reported", lambda: leader.value("k8s.deployment.desired", "shop") == 5)
    run("kubectl delete deployment shop")
    time.sleep(20)
    assert not standby.points, "the lease expired while its holder was running"
    leader.points.clear()
    expect("scrapes continue", lambda: leader.value("k8s.node.condition_ready", "node") == -1)
    assert leader.value("k8s.deployment.desired") is None, "a deleted object is still reported"
    leader.kill()
    expect("the standby takes over", lambda: standby.value("k8s.namespace.phase", "default") == 1)
    standby.check_kill("k8s.namespace.phase")


if __name__ == "__main__":
    os.environ["KUBECONFIG"] = os.path.abspath("kubeconfig")
    os.environ["HOME"] = os.getcwd()
    with PROCESSES:
        start_control_plane()
        run("kubectl create deployment shop --image=shop --replicas=3")
        check_objects()
        check_cluster()
