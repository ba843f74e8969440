"""Tests discovery.stackit against expected labels, because Prometheus 2 lacks it."""

import base64
import json
import time
import urllib.parse

import pytest

from e2e.discovery import rsa_keys
from e2e.discovery.comparison import check_failures, expect, wait_for
from e2e.harness import Response

SETTINGS = {"project": "p", "refresh_interval": "1s"}
CLAIMS = {"iss": "account@sa.stackit.cloud", "sub": "subject", "aud": "audience"}
SERVER = {"id": "1", "name": "web", "availabilityZone": "eu01-1", "status": "ACTIVE", "powerStatus": "RUNNING", "machineType": "g1.1"}
SERVER |= {"labels": {"a-b": "c", "number": 1}, "nics": [{"networkName": "n", "ipv4": "10.0.0.1", "publicIp": "192.0.2.1"}]}


@pytest.fixture
def api(discovery):
    public_key = rsa_keys.generate(discovery.directory)
    hosts = "iaas.api.eu01.stackit.cloud", "service-account.api.stackit.cloud"
    return discovery.serve(lambda request: stackit(request, public_key), *hosts)


def stackit(request, public_key):
    if request.path == "/token":
        token = dict(urllib.parse.parse_qsl(request.body.decode()))["assertion"]
        header, claims, signature = (base64.urlsafe_b64decode(part + "==") for part in token.split("."))
        fields = json.loads(header) | json.loads(claims)
        is_valid = (CLAIMS | {"kid": "k"}).items() <= fields.items() and fields["exp"] > time.time()
        if is_valid and rsa_keys.verifies(public_key, "sha512", token.rpartition(".")[0], signature):
            return {"access_token": "token", "expires_in": 3600}
        return Response(400, {"error": "invalid_grant"})
    if request.headers["Authorization"] != "Bearer token":
        return Response(401)
    return {"items": [SERVER, {"id": "2"}]} if request.target == "/v1/projects/p/servers?details=true" else None


def test_servers(discovery, api):
    key = {"credentials": CLAIMS | {"kid": "k", "privateKey": (discovery.directory / "key.pem").read_text()}}
    component = discovery.discover("stackit", api.proxy_settings | SETTINGS | {"service_account_key": json.dumps(key)})
    expect(component, "192.0.2.1:80")
    expected = {"id": "1", "name": "web", "availability_zone": "eu01-1", "status": "ACTIVE", "power_status": "RUNNING", "type": "g1.1"}
    expected |= {"project": "p", "label_a_b": "c", "labelpresent_a_b": "true", "private_ipv4_n": "10.0.0.1", "public_ipv4": "192.0.2.1"}
    assert component.labels("__meta_stackit_") == expected
    wait_for(lambda: len(api.requests) > 3, "Corten has refreshed again")
    assert [request.path for request in api.requests].count("/token") == 1
    check_failures(api, component)


def test_other_credentials(discovery, api):
    (discovery.directory / "account").write_text(json.dumps({"credentials": CLAIMS | {"kid": "k"}}))
    (discovery.directory / "paths").write_text('{"STACKIT_PRIVATE_KEY_PATH": "key.pem"}')
    account = {"service_account_key_path": "account"}
    for extra in account | {"private_key_path": "key.pem"}, account | {"credentials_file_path": "paths"}, {"bearer_token": "token"}:
        expect(discovery.discover("stackit", api.proxy_settings | SETTINGS | extra), "192.0.2.1:80")
    assert "has no private key" in discovery.discover("stackit", api.proxy_settings | SETTINGS | account).error()
