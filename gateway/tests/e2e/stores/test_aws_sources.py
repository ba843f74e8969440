"""Runs the CloudWatch receiver and discovery.aws against moto, which verifies signatures."""

import json
import sys
import time
import urllib.request

import boto3
from botocore.client import BaseClient
from harness import ITEMS, StoreTest, block, numbers, output
from processes import free_port

POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
TAGS = [{"Key": "team", "Value": "web"}]


class MotoTest(StoreTest):
    def setUp(self) -> None:
        super().setUp()
        port = free_port()
        self.start(port, sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}", MOTO_EC2_LOAD_DEFAULT_AMIS="false")
        self.url, self.key = f"http://127.0.0.1:{port}", ("setup", "setup")
        iam = self.client("iam")
        iam.create_user(UserName="user")
        iam.put_user_policy(UserName="user", PolicyName="all", PolicyDocument=json.dumps(POLICY))
        key = iam.create_access_key(UserName="user")["AccessKey"]
        self.key = key["AccessKeyId"], key["SecretAccessKey"]
        self.environment |= {"AWS_ENDPOINT_URL": self.url, "AWS_ACCESS_KEY_ID": self.key[0], "AWS_SECRET_ACCESS_KEY": self.key[1]}
        enforce = urllib.request.Request(f"{self.url}/moto-api/reset-auth", b"0", {"Content-Type": "text/plain"})
        urllib.request.urlopen(enforce, timeout=60).close()

    def client(self, service: str) -> BaseClient:
        return boto3.Session(*self.key, region_name="us-east-1").client(service, endpoint_url=self.url)


class CloudWatchTest(MotoTest):
    def setUp(self) -> None:
        super().setUp()
        self.logs, self.start_time = self.client("logs"), int(time.time() - 600) * 1000
        for group in "/app/0", "/app/1", "/other":
            self.logs.create_log_group(logGroupName=group)
            for stream in "a", "b":
                self.logs.create_log_stream(logGroupName=group, logStreamName=stream)

    def put(self, group: str, stream: str, items: range) -> None:
        """Many events share a millisecond, so most pages end within one."""
        events = [{"timestamp": self.start_time + number // 50, "message": f'item-logs-{number} "é"'} for number in items]
        self.logs.put_log_events(logGroupName=group, logStreamName=stream, logEvents=events)

    def receive(self, *lines: str) -> None:
        logs = block("logs", 'poll_interval = "1s"', "max_events_per_request = 3", *lines)
        receiver = block('otelcol.receiver.awscloudwatch "test"', 'region = "us-east-1"', logs, output(["logs"], "exporter.file.test"))
        self.gateway(receiver + block('otelcol.exporter.file "test"', 'path = "out.json"', "append = true"))

    def stored(self) -> set[int]:
        return set(numbers("logs", self.files("out.json")))

    def accepted(self) -> float:
        lines = self.page("/metrics").splitlines()
        parts = "corten_ledger_items_total", "exporter.file", '"accepted"'
        return sum(float(line.split()[-1]) for line in lines if all(part in line for part in parts))

    def test_kills_neither_lose_nor_repeat_events(self) -> None:
        for first in range(4):
            self.put(f"/app/{first // 2}", "ab"[first % 2], range(first, ITEMS, 4))
        self.put("/other", "a", range(5000, 5001))
        self.receive(block("groups", 'autodiscover { prefix = "/app/" }'))
        progress = [0]
        while progress[-1] < ITEMS and len(progress) <= 10:
            self.wait_until(lambda: len(self.stored()) > progress[-1], "progress")
            self.process.kill()
            progress.append(len(self.stored()))
            self.kill_and_restart()
        print(f"[killed at {progress[1:]}]", end=" ")
        self.assertLess(progress[1], ITEMS)
        self.expect_all(lambda: self.files("out.json"), "logs")

        # These events arrive ten minutes late.
        self.put("/app/0", "a", range(ITEMS, ITEMS + 1))
        self.wait_until(lambda: ITEMS in self.stored(), "a late event")
        self.put("/app/0", "a", range(ITEMS + 1, ITEMS + 2))
        self.wait_until(lambda: ITEMS + 1 in self.stored(), "an event in the checkpoint's millisecond")
        # The exporter may repeat a write after a kill, so the ledger counts what the receiver committed.
        self.assertEqual(self.accepted(), ITEMS + 2)

    def test_prompt_stream_does_not_hide_a_late_one(self) -> None:
        self.put("/other", "a", range(500, 505))
        self.receive()
        self.wait_until(lambda: len(self.stored()) == 5, "the prompt stream")
        self.put("/other", "b", range(5))
        self.wait_until(lambda: len(self.stored()) == 10, "the late stream")
        self.put("/other", "a", range(600, 601))
        self.wait_until(lambda: 600 in self.stored(), "a later poll")
        self.process.kill()
        self.put("/other", "b", range(5, 10))
        self.kill_and_restart()
        self.wait_until(lambda: len(self.stored()) == 16, "events that arrived during the restart")
        self.assertEqual(self.accepted(), 16)

    def test_missing_group_does_not_block_a_named_stream(self) -> None:
        self.put("/other", "a", range(5))
        self.put("/other", "b", range(5, 10))
        self.receive(block("groups", 'named { group_name = "/missing" }', block("named", 'group_name = "/other"', 'names = ["a"]')))
        self.wait_until(lambda: "ResourceNotFound" in self.page("/api/v0/web/components/otelcol.receiver.awscloudwatch.test"), "an error")
        self.wait_until(lambda: self.stored() == set(range(5)), "the events of the stream")
        logs = json.loads(self.files("out.json").splitlines()[0])["resourceLogs"][0]
        self.assertEqual(
            {attribute["key"]: attribute["value"]["stringValue"] for attribute in logs["resource"]["attributes"]},
            {"aws.region": "us-east-1", "cloud.account.id": "123456789012", "cloudwatch.log.group.name": "/other", "cloudwatch.log.stream": "a"},
        )
        self.assertEqual(logs["scopeLogs"][0]["logRecords"][0]["timeUnixNano"], f"{self.start_time}000000")

    def test_time_range(self) -> None:
        for number in range(3):
            self.start_time = int(time.time() - 3600 * (5 - 2 * number)) * 1000
            self.put("/other", "a", range(number, number + 1))
        start = time.strftime("%FT%TZ", time.gmtime(time.time() - 4 * 3600))
        for argument in 'initial_lookback = "4h"', f'start_from = "{start}"':
            self.receive(argument, 'delay = "2h"')
            self.wait_until(lambda: "succeeded" in self.page("/api/v0/web/components/otelcol.receiver.awscloudwatch.test"), "a poll")
            self.drain()
            self.assertEqual((self.accepted(), self.stored()), (1, {1}))
            self.process.kill()


class AwsDiscoveryTest(MotoTest):
    def expect(self, role: str, arguments: str, *expected: dict[str, str]) -> None:
        """Asserts that there is one target with each set of labels."""
        self.gateway(block('discovery.aws "test"', f'role = "{role}"', 'region = "us-east-1"', arguments))
        path = "/api/v0/web/components/discovery.aws.test"
        self.wait_until(lambda: f"found {len(expected)} targets" in self.page(path), "targets")
        exported = json.loads(self.page(path))["exports"][0]["value"]["value"]
        targets = [{label["key"].removeprefix(f"__meta_{role}_"): label["value"]["value"] for label in target["value"]} for target in exported]
        for labels in expected:
            self.assertIn(labels, [{name: target.get(name) for name in labels} for target in targets])

    def test_ecs(self) -> None:
        ec2, ecs = self.client("ec2"), self.client("ecs")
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
        self.expect("ecs", "", both | bridge, both | {"network_mode": "awsvpc"})

    def test_rds(self) -> None:
        rds, engine = self.client("rds"), "aurora-postgresql"
        for cluster in "a", "b":
            rds.create_db_cluster(DBClusterIdentifier=cluster, Engine=engine, MasterUsername="u", MasterUserPassword="password", Tags=TAGS)
            for name in f"{cluster}1", f"{cluster}2":
                rds.create_db_instance(DBInstanceIdentifier=name, DBClusterIdentifier=cluster, Engine=engine, DBInstanceClass="db.t3.medium")
        writer = {"instance_identifier": "a1", "instance_is_cluster_writer": "true", "cluster_tag_team": "web"}
        reader = {"instance_identifier": "b2", "instance_is_cluster_writer": "false", "cluster_identifier": "b"}
        self.expect("rds", block("filter", 'name = "db-instance-id"', 'values = ["a1", "b2"]'), writer, reader)
        self.expect("rds", 'clusters = ["b"]', {"instance_identifier": "b1"}, reader)
