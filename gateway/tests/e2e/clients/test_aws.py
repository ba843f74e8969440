"""Tests the AWS clients against moto, which verifies signatures and IAM policies."""

import select
import socket

import pytest

from e2e.clients.moto_server import MOTO, Moto, policy, without_credentials
from e2e.harness import run, wait_until

S3 = 'remote.s3 "test" { path = "s3://settings/a b//c.txt" }\n'


@pytest.mark.needs(MOTO)
def test_credential_sources_and_signatures(testbed):
    def expect(component, config, text, **variables):
        """Waits until the component's exports or health contain `text`."""
        variables |= without_credentials(testbed) | {"AWS_ENDPOINT_URL": moto.url, "AWS_REGION": "us-east-1"}
        node = testbed.node(config, environment=variables, cwd=testbed.directory)
        path = f"/api/v0/web/components/{component}.test"
        wait_until(lambda: text in node.request(path).text, f"{component} reports {text}", 90, interval=0.5)

    moto = Moto(testbed)
    ec2, iam, s3 = map(moto.client, ("ec2", "iam", "s3"))
    s3.create_bucket(Bucket="settings")
    s3.put_object(Bucket="settings", Key="a b//c.txt", Body=b"object content")
    instance = ec2.run_instances(ImageId="ami-12345678", MinCount=1, MaxCount=1)["Instances"][0]["InstanceId"]
    # The user can only assume the role, and the role can do everything.
    moto.create_user("sts:AssumeRole")
    key_id, key_secret = moto.key
    trust = policy("sts:AssumeRole", Principal={"AWS": "*"})
    role = iam.create_role(RoleName="role", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName="role", PolicyName="all", PolicyDocument=policy("*", Resource="*"))

    # Web identity requests are unsigned, so they run before moto enforces signatures.
    (testbed.directory / "token").write_text("token")
    expect("remote.s3", S3, "object content", AWS_WEB_IDENTITY_TOKEN_FILE="token", AWS_ROLE_ARN=role)
    moto.verify_signatures_after(0)

    (testbed.directory / "config").write_text(
        f"[profile user]\naws_access_key_id = {key_id}\naws_secret_access_key = {key_secret}\n"
        f"[default]\nrole_arn = {role}\nsource_profile = user\n"
    )
    expect("remote.s3", S3, "object content", AWS_CONFIG_FILE="config")
    expect("remote.s3", S3, "AccessDenied", AWS_CONFIG_FILE="config", AWS_PROFILE="user")
    discovery = f'discovery.ec2 "test" {{\nrole_arn = "{role}"\nrefresh_interval = "5s"\n}}\n'
    for secret, text in (key_secret, instance), ("incorrect", f"failed to assume the role {role}"):
        expect("discovery.ec2", discovery, text, AWS_ACCESS_KEY_ID=key_id, AWS_SECRET_ACCESS_KEY=secret)


def test_validate_opens_no_connection(testbed):
    listener = testbed.enter_context(socket.create_server(("127.0.0.1", 0)))
    endpoint = f"http://127.0.0.1:{listener.getsockname()[1]}"
    config = testbed.directory / "config.alloy"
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
    run(testbed.corten, "validate", config, environment=without_credentials(testbed) | variables)
    assert select.select([listener], [], [], 0)[0] == []
