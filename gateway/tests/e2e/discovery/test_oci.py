"""Tests discovery.oci against expected labels, because Prometheus 2 lacks it."""

import base64
import hashlib
import json
import re

import rsa_keys
from harness import DiscoveryTest
from mock_api import Request, Response

TENANCY = "ocid1.tenancy.oc19..t"
HOSTS = "iaas.eu-madrid-2.oraclecloud.eu", "identity.eu-madrid-2.oci.oraclecloud.eu", "auth.eu-frankfurt-2.oraclecloud.eu"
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


class OciTest(DiscoveryTest):
    def setUp(self) -> None:
        super().setUp()
        self.keys = {f"{TENANCY}/u/f": rsa_keys.generate(self.directory)}
        self.api = self.serve(self.handle, *HOSTS)
        self.environment["OCI_METADATA_BASE_URL"] = f"{self.api.url}/opc/v2"
        self.settings = self.api.proxy_settings | {"region": "eu-madrid-2"}

    def is_signed(self, request: Request) -> bool:
        fields = dict(re.findall(r'(\w+)="([^"]*)"', request.headers["Authorization"]))
        computed = {"(request-target)": f"{request.method.lower()} {request.raw_target}"}
        computed["x-content-sha256"] = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
        names = fields["headers"].split()
        message = "\n".join(f"{name}: {computed.get(name, request.headers[name])}" for name in names)
        is_complete = {"date", "(request-target)", "x-content-sha256" if request.body else "host"} <= set(names)
        return is_complete and rsa_keys.verifies(self.keys.get(fields["keyId"], b""), "sha256", message, base64.b64decode(fields["signature"]))

    def handle(self, request: Request) -> object:
        parent, _, name = request.path.rpartition("/")
        if parent.startswith("/opc/v2") and request.headers["Authorization"] == "Bearer Oracle":
            return "eu-frankfurt-2" if name == "canonicalRegionName" else (self.directory / name).read_text()
        if not self.is_signed(request):
            return Response(401, {"code": "NotAuthenticated", "message": "invalid signature"})
        if request.path == "/v1/x509":
            self.keys[f"ST${TOKEN}"] = base64.b64decode(json.loads(request.body)["publicKey"])
            return {"token": TOKEN}
        if parent == "/20160918/vnics":
            return VNICS.get(name)
        # The first page is empty.
        items, page = LISTS[name, request.query["compartmentId"]], int(request.query.get("page", "0"))
        return Response(200, items[max(page - 1, 0) : page], {"opc-next-page": str(page + 1)} if page < len(items) else {})

    def test_instances(self) -> None:
        component = self.discover("oci", self.settings | API_KEY | {"refresh_interval": "2s"})
        self.expect(component, "10.0.0.1:80")
        expected = {"instance_id": "i", "instance_name": "web", "instance_state": "RUNNING", "instance_shape": "s", "availability_domain": "a"}
        expected |= {"fault_domain": "f", "region": "r", "compartment_id": "c", "image_id": "m", "tag_A_b": "c", "defined_tag_n_on": "true"}
        expected |= {"vnic_id": "v", "private_ip": "10.0.0.1", "public_ip": "192.0.2.1", "hostname_label": "h", "ipv6_addresses": ",fd00::1,"}
        self.assertEqual(component.labels("__meta_oci_"), expected | {"tenancy_id": TENANCY})
        self.check_failures(self.api, component, only="page=2")

    def test_key_formats(self) -> None:
        settings = self.settings | API_KEY | {"key_file": "other.pem", "compartments": ["c"]}
        for options in "-traditional", "-aes256", "-traditional -aes128", "-traditional -aes256":
            key = rsa_keys.openssl(self.directory, f"rsa -in key.pem -passout pass:secret {options}")
            # The console appends this line to its keys.
            (self.directory / "other.pem").write_bytes(key.replace(b"\n", b"\r\n") + b"OCI_API_KEY")
            self.expect(self.discover("oci", settings | {"key_passphrase": "secret"}), "10.0.0.1:80")
        self.assertIn("check key_passphrase", self.discover("oci", settings).error())

    def test_instance_principal(self) -> None:
        for name in "cert", "intermediate":
            rsa_keys.openssl(self.directory, f"req -x509 -key key.pem -subj /CN=i/OU=opc-tenant:{TENANCY} -out {name}.pem")
        fingerprint = rsa_keys.openssl(self.directory, "x509 -in cert.pem -noout -fingerprint -sha1").decode().strip().partition("=")[2]
        self.keys[f"{TENANCY}/fed-x509/{fingerprint}"] = self.keys.pop(f"{TENANCY}/u/f")
        self.expect(self.discover("oci", self.settings | {"auth": "instance_principal", "refresh_interval": "1s"}), "10.0.0.1:80")
        self.api.requests.clear()
        self.wait_until(lambda: len(self.api.requests) > 20, "another refresh")
        self.assertNotIn("/v1/x509", [request.path for request in self.api.requests])
