"""Tests discovery.stackit against expected labels, because Prometheus 2 lacks it."""

import base64
import json
import time
import urllib.parse

import rsa_keys
from harness import DiscoveryTest
from mock_api import Request, Response

CLAIMS = {"iss": "account@sa.stackit.cloud", "sub": "subject", "aud": "audience"}
SERVER = {"id": "1", "name": "web", "availabilityZone": "eu01-1", "status": "ACTIVE", "powerStatus": "RUNNING", "machineType": "g1.1"}
SERVER |= {"labels": {"a-b": "c", "number": 1}, "nics": [{"networkName": "n", "ipv4": "10.0.0.1", "publicIp": "192.0.2.1"}]}


class StackitTest(DiscoveryTest):
    def setUp(self) -> None:
        super().setUp()
        self.public_key = rsa_keys.generate(self.directory)
        self.api = self.serve(self.handle, "iaas.api.eu01.stackit.cloud", "service-account.api.stackit.cloud")
        self.settings = self.api.proxy_settings | {"project": "p", "refresh_interval": "1s"}

    def handle(self, request: Request) -> object:
        if request.path == "/token":
            token = dict(urllib.parse.parse_qsl(request.body.decode()))["assertion"]
            header, claims, signature = (base64.urlsafe_b64decode(part + "==") for part in token.split("."))
            fields = json.loads(header) | json.loads(claims)
            is_valid = (CLAIMS | {"kid": "k"}).items() <= fields.items() and fields["exp"] > time.time()
            if is_valid and rsa_keys.verifies(self.public_key, "sha512", token.rpartition(".")[0], signature):
                return {"access_token": "token", "expires_in": 3600}
            return Response(400, {"error": "invalid_grant"})
        if request.headers["Authorization"] != "Bearer token":
            return Response(401)
        return {"items": [SERVER, {"id": "2"}]} if request.raw_target == "/v1/projects/p/servers?details=true" else None

    def test_servers(self) -> None:
        key = {"credentials": CLAIMS | {"kid": "k", "privateKey": (self.directory / "key.pem").read_text()}}
        component = self.discover("stackit", self.settings | {"service_account_key": json.dumps(key)})
        self.expect(component, "192.0.2.1:80")
        expected = {"id": "1", "name": "web", "availability_zone": "eu01-1", "status": "ACTIVE", "power_status": "RUNNING", "type": "g1.1"}
        expected |= {"project": "p", "label_a_b": "c", "labelpresent_a_b": "true", "private_ipv4_n": "10.0.0.1", "public_ipv4": "192.0.2.1"}
        self.assertEqual(component.labels("__meta_stackit_"), expected)
        self.wait_until(lambda: len(self.api.requests) > 3, "more refreshes")
        self.assertEqual([request.path for request in self.api.requests].count("/token"), 1)
        self.check_failures(self.api, component)

    def test_other_credentials(self) -> None:
        (self.directory / "account").write_text(json.dumps({"credentials": CLAIMS | {"kid": "k"}}))
        (self.directory / "paths").write_text('{"STACKIT_PRIVATE_KEY_PATH": "key.pem"}')
        account = {"service_account_key_path": "account"}
        for extra in account | {"private_key_path": "key.pem"}, account | {"credentials_file_path": "paths"}, {"bearer_token": "token"}:
            self.expect(self.discover("stackit", self.settings | extra), "192.0.2.1:80")
        self.assertIn("has no private key", self.discover("stackit", self.settings | account).error())
