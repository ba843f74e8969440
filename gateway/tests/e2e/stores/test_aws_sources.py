"""Runs the CloudWatch receiver and discovery.aws against moto, which verifies signatures.

Only the `ecs` and `rds` roles are tested here, because moto has no ElastiCache or MSK nodes.
"""

import json
import time

import pytest

from e2e.clients.moto_server import MOTO, Moto
from e2e.stores.blocks import block, output
from e2e.stores.items import ITEMS, numbers
from e2e.stores.store_bed import wait_for

pytestmark = pytest.mark.needs(MOTO)

TAGS = [{"Key": "team", "Value": "web"}]


@pytest.fixture
def moto(bed):
    moto = Moto(bed.testbed)
    bed.environment |= moto.create_user("*") | {"AWS_ENDPOINT_URL": moto.url}
    moto.verify_signatures_after(0)
    return moto


@pytest.fixture
def logs(bed, moto):
    return LogGroups(bed, moto)


class LogGroups:
    def __init__(self, bed, moto):
        self.bed, self.logs, self.start_time = bed, moto.client("logs"), int(time.time() - 600) * 1000
        for group in "/app/0", "/app/1", "/other":
            self.logs.create_log_group(logGroupName=group)
            for stream in "a", "b":
                self.logs.create_log_stream(logGroupName=group, logStreamName=stream)

    def put(self, group, stream, items):
        """Many events share a millisecond, so most pages end within one."""
        events = [{"timestamp": self.start_time + number // 50, "message": f'item-logs-{number} "é"'} for number in items]
        self.logs.put_log_events(logGroupName=group, logStreamName=stream, logEvents=events)

    def receive(self, *lines):
        logs = block("logs", 'poll_interval = "1s"', "max_events_per_request = 3", *lines)
        receiver = block('otelcol.receiver.awscloudwatch "test"', 'region = "us-east-1"', logs, output(["logs"], "exporter.file.test"))
        self.bed.gateway(receiver + block('otelcol.exporter.file "test"', 'path = "out.json"', "append = true"))

    def stored(self):
        return set(numbers("logs", self.bed.files("out.json")))


def test_kills_neither_lose_nor_repeat_events(bed, logs):
    for first in range(4):
        logs.put(f"/app/{first // 2}", "ab"[first % 2], range(first, ITEMS, 4))
    logs.put("/other", "a", range(5000, 5001))
    logs.receive(block("groups", 'autodiscover { prefix = "/app/" }'))
    progress = [0]
    while progress[-1] < ITEMS and len(progress) <= 10:
        wait_for(lambda: len(logs.stored()) > progress[-1], "progress")
        bed.node.kill()
        progress.append(len(logs.stored()))
        bed.kill_and_restart()
    print(f"[killed at {progress[1:]}]", end=" ")
    assert progress[1] < ITEMS
    bed.expect_all(lambda: bed.files("out.json"), "logs")

    # These events arrive ten minutes late.
    logs.put("/app/0", "a", range(ITEMS, ITEMS + 1))
    wait_for(lambda: ITEMS in logs.stored(), "a late event")
    logs.put("/app/0", "a", range(ITEMS + 1, ITEMS + 2))
    wait_for(lambda: ITEMS + 1 in logs.stored(), "an event in the checkpoint's millisecond")
    # The exporter may repeat a write after a kill, so the ledger counts what the receiver committed.
    assert bed.accepted_by_file_exporter() == ITEMS + 2


def test_prompt_stream_does_not_hide_a_late_one(bed, logs):
    logs.put("/other", "a", range(500, 505))
    logs.receive()
    wait_for(lambda: len(logs.stored()) == 5, "the prompt stream")
    logs.put("/other", "b", range(5))
    wait_for(lambda: len(logs.stored()) == 10, "the late stream")
    logs.put("/other", "a", range(600, 601))
    wait_for(lambda: 600 in logs.stored(), "a later poll")
    bed.node.kill()
    logs.put("/other", "b", range(5, 10))
    bed.kill_and_restart()
    wait_for(lambda: len(logs.stored()) == 16, "events that arrived during the restart")
    assert bed.accepted_by_file_exporter() == 16


def test_missing_group_does_not_block_a_named_stream(bed, logs):
    logs.put("/other", "a", range(5))
    logs.put("/other", "b", range(5, 10))
    logs.receive(block("groups", 'named { group_name = "/missing" }', block("named", 'group_name = "/other"', 'names = ["a"]')))
    wait_for(lambda: "ResourceNotFound" in bed.page("/api/v0/web/components/otelcol.receiver.awscloudwatch.test"), "an error")
    wait_for(lambda: logs.stored() == set(range(5)), "the events of the stream")
    stored = json.loads(bed.files("out.json").splitlines()[0])["resourceLogs"][0]
    resource = {attribute["key"]: attribute["value"]["stringValue"] for attribute in stored["resource"]["attributes"]}
    account = {"aws.region": "us-east-1", "cloud.account.id": "123456789012"}
    assert resource == account | {"cloudwatch.log.group.name": "/other", "cloudwatch.log.stream": "a"}
    assert stored["scopeLogs"][0]["logRecords"][0]["timeUnixNano"] == f"{logs.start_time}000000"


def test_time_range(bed, logs):
    for number in range(3):
        logs.start_time = int(time.time() - 3600 * (5 - 2 * number)) * 1000
        logs.put("/other", "a", range(number, number + 1))
    start = time.strftime("%FT%TZ", time.gmtime(time.time() - 4 * 3600))
    for argument in 'initial_lookback = "4h"', f'start_from = "{start}"':
        logs.receive(argument, 'delay = "2h"')
        wait_for(lambda: "succeeded" in bed.page("/api/v0/web/components/otelcol.receiver.awscloudwatch.test"), "a poll")
        bed.drain()
        assert (bed.accepted_by_file_exporter(), logs.stored()) == (1, {1})
        bed.node.kill()


def expect(bed, role, arguments, *expected):
    """Asserts that there is one target with each set of labels."""
    bed.gateway(block('discovery.aws "test"', f'role = "{role}"', 'region = "us-east-1"', arguments))
    path = "/api/v0/web/components/discovery.aws.test"
    wait_for(lambda: f"found {len(expected)} targets" in bed.page(path), "targets")
    exported = json.loads(bed.page(path))["exports"][0]["value"]["value"]
    targets = [{label["key"].removeprefix(f"__meta_{role}_"): label["value"]["value"] for label in target["value"]} for target in exported]
    for labels in expected:
        assert labels in [{name: target.get(name) for name in labels} for target in targets]


def test_ecs(bed, moto):
    ec2, ecs = moto.client("ec2"), moto.client("ecs")
    tags = [{"ResourceType": "instance", "Tags": TAGS}]
    host = ec2.run_instances(ImageId="ami-12345678", MinCount=1, MaxCount=1, TagSpecifications=tags)["Instances"][0]
    ecs.create_cluster(clusterName="shop", tags=[{"key": "env", "value": "prod"}])
    ecs.register_container_instance(cluster="shop", instanceIdentityDocument=json.dumps({"instanceId": host["InstanceId"]}))
    group = ec2.create_security_group(GroupName="tasks", Description="tasks")["GroupId"]
    network = {"awsvpcConfiguration": {"subnets": [host["SubnetId"]], "securityGroups": [group]}}
    for mode, extra in ("bridge", {}), ("awsvpc", {"networkConfiguration": network}):
        ecs.register_task_definition(family=mode, networkMode=mode, containerDefinitions=[{"name": "a", "image": "a", "memory": 64}])
        ecs.run_task(cluster="shop", taskDefinition=mode, **extra)
    both = {"cluster": "shop", "tag_cluster_env": "prod", "tag_ec2_team": "web", "subnet_id": host["SubnetId"]}
    bridge = {"network_mode": "bridge", "__address__": f"{host['PrivateIpAddress']}:80"}
    expect(bed, "ecs", "", both | bridge, both | {"network_mode": "awsvpc"})


def test_rds(bed, moto):
    rds, engine = moto.client("rds"), "aurora-postgresql"
    for cluster in "a", "b":
        rds.create_db_cluster(DBClusterIdentifier=cluster, Engine=engine, MasterUsername="u", MasterUserPassword="password", Tags=TAGS)
        for name in f"{cluster}1", f"{cluster}2":
            rds.create_db_instance(DBInstanceIdentifier=name, DBClusterIdentifier=cluster, Engine=engine, DBInstanceClass="db.t3.medium")
    writer = {"instance_identifier": "a1", "instance_is_cluster_writer": "true", "cluster_tag_team": "web"}
    reader = {"instance_identifier": "b2", "instance_is_cluster_writer": "false", "cluster_identifier": "b"}
    expect(bed, "rds", block("filter", 'name = "db-instance-id"', 'values = ["a1", "b2"]'), writer, reader)
    expect(bed, "rds", 'clusters = ["b"]', {"instance_identifier": "b1"}, reader)
