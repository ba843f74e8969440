"""Compares discovery.triton with Prometheus."""

import ssl

from e2e.discovery.comparison import check_failures

CONTAINER = {"server_uuid": "s1", "vm_alias": "web", "vm_brand": "lx", "vm_image_uuid": "image"}


def container_monitor(request):
    if request.path == "/v1/discover" and request.query == {"groups": "a b,c"}:
        return {"containers": [CONTAINER | {"vm_uuid": "v1", "groups": ["a b", "c"]}, CONTAINER | {"vm_uuid": "v2", "vm_alias": None}]}
    if request.path == "/v1/gz/discover":
        return {"cns": [{"server_uuid": "s1", "server_hostname": "headnode"}, {"server_uuid": "s2"}]}
    return None


def test_roles(discovery):
    api = discovery.serve(container_monitor)
    api.tls.verify_mode = ssl.CERT_REQUIRED
    tls = {name: getattr(api.certificates, name) for name in ("ca_file", "cert_file", "key_file")}
    settings = {"account": "a", "dns_suffix": "cmon.test", "endpoint": "127.0.0.1", "port": api.port, "tls_config": tls}
    discovery.compare("triton", settings | {"role": "cn"}, 2)
    check_failures(api, discovery.compare("triton", settings | {"groups": ["a b", "c"], "refresh_interval": "1s"}, 2))
