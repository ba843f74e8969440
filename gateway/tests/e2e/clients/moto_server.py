"""moto, a mock of AWS that can verify signatures and IAM policies."""

import json
import os

from e2e.harness import Tool, free_port, http

MOTO = Tool.venv("moto", "moto[s3]==5.2.7", "flask==3.1.3", "flask-cors==6.0.5")


def without_credentials(testbed):
    """The variables that keep a process away from the caller's ~/.aws and from the metadata service."""
    return {"HOME": testbed.directory, "AWS_EC2_METADATA_DISABLED": "true"}


def policy(action, **fields):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, **fields}]})


class Moto:
    def __init__(self, testbed, **variables):
        port = free_port()
        self.url = f"http://127.0.0.1:{port}"
        command = MOTO.path / "bin/python", "-m", "moto.server", "--host=127.0.0.1", f"--port={port}"
        variables |= without_credentials(testbed) | {"MOTO_EC2_LOAD_DEFAULT_AMIS": "false"}
        testbed.process(*command, name="moto", ready=port, environment=variables, start_seconds=300)
        self.key = "setup", "setup"

    def client(self, service):
        # The import is slow, and every suite imports this file.
        from botocore.config import Config
        from botocore.session import Session

        defaults = {"profile": None, "config_file": os.devnull, "credentials_file": os.devnull}
        session = Session({name: (None, None, value, None) for name, value in defaults.items()})
        session.set_credentials(*self.key)
        return session.create_client(service, "us-east-1", endpoint_url=self.url, config=Config(proxies={}))

    def create_user(self, action):
        """Returns the variables with the key of a user who may do `action`. Later clients also use that key."""
        iam = self.client("iam")
        iam.create_user(UserName="user")
        iam.put_user_policy(UserName="user", PolicyName="allow", PolicyDocument=policy(action, Resource="*"))
        key = iam.create_access_key(UserName="user")["AccessKey"]
        self.key = key["AccessKeyId"], key["SecretAccessKey"]
        return {"AWS_ACCESS_KEY_ID": self.key[0], "AWS_SECRET_ACCESS_KEY": self.key[1]}

    def verify_signatures_after(self, requests):
        http(f"{self.url}/moto-api/reset-auth", str(requests), headers={"Content-Type": "text/plain"}, timeout=60)
