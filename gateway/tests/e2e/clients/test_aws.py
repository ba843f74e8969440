"""Tests the AWS clients against moto, which verifies signatures and IAM policies."""

import json
import os
import select
import socket
import subprocess
import sys
import urllib.request

import boto3
from processes import ProcessTest, free_port, get

S3 = 'remote.s3 "test" { path = "s3://settings/a b//c.txt" }\n'


def policy(action: str, **fields: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, **fields}]})


class AwsTest(ProcessTest):
    def expect(self, component: str, config: str, text: str, **variables: str) -> None:
        """Waits until the component's exports or health contain `text`."""
        url = self.corten(config, **variables)
        self.wait_until(lambda: text in get(f"{url}/api/v0/web/components/{component}.test"), text)

    def test_credential_sources_and_signatures(self) -> None:
        port = free_port()
        self.start(port, sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}", MOTO_EC2_LOAD_DEFAULT_AMIS="false")
        endpoint = f"http://127.0.0.1:{port}"
        self.environment |= {"AWS_ENDPOINT_URL": endpoint, "AWS_REGION": "us-east-1"}
        session = boto3.Session("setup", "setup", region_name="us-east-1")
        ec2, iam, s3 = (session.client(name, endpoint_url=endpoint) for name in ("ec2", "iam", "s3"))
        s3.create_bucket(Bucket="settings")
        s3.put_object(Bucket="settings", Key="a b//c.txt", Body=b"object content")
        instance = ec2.run_instances(ImageId="ami-12345678", MinCount=1, MaxCount=1)["Instances"][0]["InstanceId"]
        # The user can only assume the role, and the role can do everything.
        iam.create_user(UserName="user")
        iam.put_user_policy(UserName="user", PolicyName="assume", PolicyDocument=policy("sts:AssumeRole", Resource="*"))
        key = iam.create_access_key(UserName="user")["AccessKey"]
        trust = policy("sts:AssumeRole", Principal={"AWS": "*"})
        role = iam.create_role(RoleName="role", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
        iam.put_role_policy(RoleName="role", PolicyName="all", PolicyDocument=policy("*", Resource="*"))

        # Web identity requests are unsigned, so they run before moto enforces signatures.
        (self.directory / "token").write_text("token")
        self.expect("remote.s3", S3, "object content", AWS_WEB_IDENTITY_TOKEN_FILE="token", AWS_ROLE_ARN=role)
        enforce = urllib.request.Request(f"{endpoint}/moto-api/reset-auth", b"0", {"Content-Type": "text/plain"})
        urllib.request.urlopen(enforce, timeout=60).close()

        (self.directory / "config").write_text(
            f"[profile user]\naws_access_key_id = {key['AccessKeyId']}\naws_secret_access_key = {key['SecretAccessKey']}\n"
            f"[default]\nrole_arn = {role}\nsource_profile = user\n"
        )
        self.expect("remote.s3", S3, "object content", AWS_CONFIG_FILE="config")
        self.expect("remote.s3", S3, "AccessDenied", AWS_CONFIG_FILE="config", AWS_PROFILE="user")
        discovery = f'discovery.ec2 "test" {{\nrole_arn = "{role}"\nrefresh_interval = "5s"\n}}\n'
        for secret, text in (key["SecretAccessKey"], instance), ("incorrect", f"failed to assume the role {role}"):
            self.expect("discovery.ec2", discovery, text, AWS_ACCESS_KEY_ID=key["AccessKeyId"], AWS_SECRET_ACCESS_KEY=secret)

    def test_validate_opens_no_connection(self) -> None:
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        endpoint = f"http://127.0.0.1:{listener.getsockname()[1]}"
        config = self.directory / "config.alloy"
        config.write_text(
            f'{S3}discovery.ec2 "test" {{ }}\notelcol.auth.sigv4 "test" {{ }}\n'
            f'prometheus.remote_write "test" {{\nendpoint {{\nurl = "{endpoint}"\nsigv4 {{ role_arn = "role" }}\n}}\n}}\n'
        )
        variables = {
            "AWS_EC2_METADATA_DISABLED": "false",
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": endpoint,
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_REGION": "us-east-1",
        }
        subprocess.run([os.environ["CORTEN"], "validate", config], env=self.environment | variables, check=True)
        self.assertEqual(select.select([listener], [], [], 0)[0], [])
