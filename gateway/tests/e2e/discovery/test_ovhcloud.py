"""Compares discovery.ovhcloud with Prometheus."""

import hashlib
import time

from e2e.discovery.comparison import FAILURES, check_failures
from e2e.harness import Response

MODEL = {"name": "value", "offer": "VPS", "version": "2019v1", "datacenter": ["gra", "sbg"], "maximumAdditionnalIp": 16}
MODEL |= {"vcore": 1, "disk": 40, "memory": 2048}
VPS = {"zone": "Region OpenStack: os-gra", "displayName": "web", "cluster": "c", "state": "running", "netbootMode": "local"}
VPS |= {"memoryLimit": 4096, "offerType": "ssd", "vcore": 2, "model": MODEL}
SERVER = {"state": "ok", "commercialRange": "Advance-1", "linkSpeed": None, "rack": "G1", "noIntervention": True, "os": "debian12_64"}
SERVER |= {"supportLevel": "pro", "serverId": 1234, "reverse": "db.test", "datacenter": "gra3", "name": "ns1.ip-192.test"}
PATHS = {
    "/vps": ["a.test", "expired.test", "b.test"],
    "/vps/a.test": VPS | {"name": "a.test"},
    "/vps/a.test/ips": ["192.0.2.1", "2001:0db8:0000::1", "192.0.2.2"],
    "/vps/expired.test": Response(460, {"message": "This service is expired"}),
    "/vps/b.test": {"name": "b.test", "displayName": None},
    "/vps/b.test/ips": ["2001:db8::2", "192.0.2.4"],
    "/dedicated/server": ["ns1.ip-192.test"],
    "/dedicated/server/ns1.ip-192.test": SERVER,
    "/dedicated/server/ns1.ip-192.test/ips": ["192.0.2.3/32", "198.51.100.0/28", "2001:db8::/64"],
}


def ovh(request):
    # The API's clock differs from the client's.
    now = int(time.time()) + 3600
    if request.path == "/1.0/auth/time":
        return now
    timestamp = int(request.headers["X-Ovh-Timestamp"])
    digest = hashlib.sha1(f"secret+consumer+GET+https://{request.headers['Host']}{request.path}++{timestamp}".encode()).hexdigest()
    credentials = [request.headers[f"X-Ovh-{name}"] for name in ("Application", "Consumer", "Signature")]
    if credentials != ["key", "consumer", f"$1${digest}"] or abs(timestamp - now) > 60:
        return Response(400, {"message": "Invalid signature"})
    return PATHS.get(request.path.removeprefix("/1.0"))


def test_services(discovery):
    api = discovery.serve(ovh, "eu.api.ovh.com")
    discovery.environment |= api.proxy_variables
    settings = {"application_key": "key", "application_secret": "secret", "consumer_key": "consumer"}
    discovery.compare("ovhcloud", settings | {"service": "dedicated_server", "endpoint": f"{api.tls_url}/1.0"}, 1)
    component = discovery.compare("ovhcloud", settings | {"service": "vps", "refresh_interval": "1s"}, 2)
    check_failures(api, component, only="/1.0/vps")
    check_failures(api, component, [failure for failure in FAILURES if failure[1] != "403"], only="/1.0/vps/b.test")
