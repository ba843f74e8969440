"""Tests discovery.outscale against expected labels, because Prometheus 2 lacks it."""

import hashlib
import hmac
import json
import re

from e2e.discovery.comparison import check_failures, expect, wait_for
from e2e.harness import Response

MACHINE = {"VmId": "i-1", "State": "running", "PrivateIp": "10.0.0.1", "PublicIp": "192.0.2.1", "Placement": {"SubregionName": "a"}}
PAGES = {
    None: {"Vms": [MACHINE | {"Tags": [{"Key": "a.b", "Value": "c"}]}, {"VmId": "terminated"}], "NextPageToken": "a+="},
    "a+=": {"Vms": [], "NextPageToken": "b"},
    "b": {"Vms": [{"PublicIp": "192.0.2.2"}]},
}


def is_signed(request):
    fields, date = dict(re.findall(r"(\w+)=([^,]+)", request.headers["Authorization"])), request.headers["X-Amz-Date"]
    headers = [f"{name}:{request.headers[name]}" for name in fields["SignedHeaders"].split(";")]
    canonical = "\n".join(["POST", "/api/v1/ReadVms", "", *headers, "", fields["SignedHeaders"], hashlib.sha256(request.body).hexdigest()])
    scope, key = f"{date[:8]}/eu-west-2/oapi/aws4_request", b"AWS4secret"
    for part in *scope.split("/"), f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}":
        key = hmac.digest(key, part.encode(), "sha256")
    return (fields["Credential"], fields["Signature"]) == (f"id/{scope}", key.hex())


def outscale(request):
    if not is_signed(request):
        return Response(401, {"Errors": [{"Type": "AccessDenied", "Details": "", "Code": "1"}]})
    return PAGES[json.loads(request.body).get("NextPageToken")]


def test_machines(discovery):
    api, key = discovery.serve(outscale, "api.eu-west-2.outscale.com"), discovery.directory / "key"
    key.write_text("\ufeffsecret\r\n")
    component = discovery.discover("outscale", api.proxy_settings | {"access_key": "id", "secret_key_file": str(key), "refresh_interval": "1s"})
    expect(component, "10.0.0.1:80", "192.0.2.2:80")
    expected = {"instance_id": "i-1", "state": "running", "private_ip": "10.0.0.1", "public_ip": "192.0.2.1"}
    assert component.labels("__meta_outscale_vm_") == expected | {"region": "eu-west-2", "subregion": "a", "tag_a_b": "c"}
    check_failures(api, component)
    for secret, message in ("wrong", "AccessDenied"), ("", "must not be empty"):
        key.write_text(secret)
        wait_for(lambda message=message: message in component.error(), message)
