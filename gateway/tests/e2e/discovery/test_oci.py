"""Tests discovery.oci against expected labels, because Prometheus 2 lacks it."""

import base64
import hashlib
import json
import re

import pytest

from e2e.discovery import rsa_keys
from e2e.discovery.comparison import check_failures, expect, wait_for
from e2e.harness import Response

TENANCY = "ocid1.tenancy.oc19..t"
HOSTS = "iaas.eu-madrid-2.oraclecloud.eu", "identity.eu-madrid-2.oci.oraclecloud.eu", "auth.eu-frankfurt-2.oraclecloud.eu"
REGION = {"region": "eu-madrid-2"}
API_KEY = {"tenancy": TENANCY, "user": "u", "fingerprint": "f", "key_file": "key.pem"}
TOKEN = "header." + base64.urlsafe_b64encode(b'{"exp": 99999999999}').decode().rstrip("=") + ".signature"
INSTANCE = {"id": "i", "displayName": "web", "lifecycleState": "RUNNING", "shape": "s", "availabilityDomain": "a", "faultDomain": "f"}
INSTANCE |= {"region": "r", "compartmentId": "c", "imageId": "m", "freeformTags": {"A-b": "c"}, "definedTags": {"n": {"on": True}}}
LISTS = {
    ("compartments", TENANCY): [{"id": "old", "lifecycleState": "DELETED"}, {"id": "c", "lifecycleState": "ACTIVE"}],
    ("instances", TENANCY): [],
    ("instances", "c"): [{"id": "terminated"}, INSTANCE],
    ("vnicAttachments", "c"): [{"instanceId": "i", "vnicId": name, "lifecycleState": "ATTACHED"} for name in ("deleted", "second", "v")],
}
VNICS = {
    "second": {"isPrimary": False, "privateIp": "10.0.0.2"},
    "v": {"id": "v", "isPrimary": True, "privateIp": "10.0.0.1", "publicIp": "192.0.2.1", "hostnameLabel": "h", "ipv6Addresses": ["fd00::1"]},
}


@pytest.fixture
def keys(discovery):
    return {f"{TENANCY}/u/f": rsa_keys.generate(discovery.directory)}


@pytest.fixture
def api(discovery, keys):
    api = discovery.serve(lambda request: oci(request, keys, discovery.directory), *HOSTS)
    discovery.environment["OCI_METADATA_BASE_URL"] = f"{api.url}/opc/v2"
    return api


def is_signed(request, keys):
    fields = dict(re.findall(r'(\w+)="([^"]*)"', request.headers["Authorization"]))
    computed = {"(request-target)": f"{request.method.lower()} {request.target}"}
    computed["x-content-sha256"] = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
    names = fields["headers"].split()
    message = "\n".join(f"{name}: {computed.get(name, request.headers[name])}" for name in names)
    is_complete = {"date", "(request-target)", "x-content-sha256" if request.body else "host"} <= set(names)
    return is_complete and rsa_keys.verifies(keys.get(fields["keyId"], b""), "sha256", message, base64.b64decode(fields["signature"]))


def oci(request, keys, directory):
    parent, _, name = request.path.rpartition("/")
    if parent.startswith("/opc/v2") and request.headers["Authorization"] == "Bearer Oracle":
        return "eu-frankfurt-2" if name == "canonicalRegionName" else (directory / name).read_text()
    if not is_signed(request, keys):
        return Response(401, {"code": "NotAuthenticated", "message": "invalid signature"})
    if request.path == "/v1/x509":
        keys[f"ST${TOKEN}"] = base64.b64decode(json.loads(request.body)["publicKey"])
        return {"token": TOKEN}
    if parent == "/20160918/vnics":
        return VNICS.get(name)
    # The first page is empty.
    items, page = LISTS[name, request.query["compartmentId"]], int(request.query.get("page", "0"))
    return Response(200, items[max(page - 1, 0) : page], {"opc-next-page": str(page + 1)} if page < len(items) else {})


def test_instances(discovery, api):
    component = discovery.discover("oci", api.proxy_settings | REGION | API_KEY | {"refresh_interval": "2s"})
    expect(component, "10.0.0.1:80")
    expected = {"instance_id": "i", "instance_name": "web", "instance_state": "RUNNING", "instance_shape": "s", "availability_domain": "a"}
    expected |= {"fault_domain": "f", "region": "r", "compartment_id": "c", "image_id": "m", "tag_A_b": "c", "defined_tag_n_on": "true"}
    expected |= {"vnic_id": "v", "private_ip": "10.0.0.1", "public_ip": "192.0.2.1", "hostname_label": "h", "ipv6_addresses": ",fd00::1,"}
    assert component.labels("__meta_oci_") == expected | {"tenancy_id": TENANCY}
    check_failures(api, component, only="page=2")


def test_key_formats(discovery, api):
    settings = api.proxy_settings | REGION | API_KEY | {"key_file": "other.pem", "compartments": ["c"]}
    for options in "-traditional", "-aes256", "-traditional -aes128", "-traditional -aes256":
        key = rsa_keys.openssl(discovery.directory, f"rsa -in key.pem -passout pass:secret {options}")
        # The console appends this line to its keys.
        (discovery.directory / "other.pem").write_bytes(key.replace(b"\n", b"\r\n") + b"OCI_API_KEY")
        expect(discovery.discover("oci", settings | {"key_passphrase": "secret"}), "10.0.0.1:80")
    assert "check key_passphrase" in discovery.discover("oci", settings).error()


def test_instance_principal(discovery, api, keys):
    for name in "cert", "intermediate":
        rsa_keys.openssl(discovery.directory, f"req -x509 -key key.pem -subj /CN=i/OU=opc-tenant:{TENANCY} -out {name}.pem")
    fingerprint = rsa_keys.openssl(discovery.directory, "x509 -in cert.pem -noout -fingerprint -sha1").decode().strip().partition("=")[2]
    keys[f"{TENANCY}/fed-x509/{fingerprint}"] = keys.pop(f"{TENANCY}/u/f")
    expect(discovery.discover("oci", api.proxy_settings | REGION | {"auth": "instance_principal", "refresh_interval": "1s"}), "10.0.0.1:80")
    api.requests.clear()
    wait_for(lambda: len(api.requests) > 20, "Corten has refreshed again")
    assert "/v1/x509" not in [request.path for request in api.requests]
