"""Runs discovery.consulagent against Consul. Prometheus does not have this mechanism."""

import json

from e2e.discovery.comparison import SERVERS, wait_for
from e2e.harness import free_port, http


def test_services_and_health(discovery):
    port = free_port()
    flags = f"-http-port={port}", "-bind=127.0.0.1", "-node=one", "-node-meta=rack:a", "-hcl=disable_update_check=true"
    consul = discovery.process(SERVERS.path / "bin/consul", "agent", "-dev", *flags, ready=port)

    def put(path, body=None):
        http(f"http://127.0.0.1:{port}/v1/agent/{path}", json.dumps(body), method="PUT", timeout=60)

    web = {"Name": "web", "ID": "web-1", "Port": 80, "Tags": ["a", "b"], "Meta": {"a-b": "c"}, "Check": {"TTL": "1h", "Status": "passing"}}
    put("service/register", web | {"TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 81}}})
    put("service/register", {"Name": "db", "Check": {"TTL": "1h"}})
    component = discovery.component("consulagent", f'server = "127.0.0.1:{port}"\nservices = ["web", "absent"]\nrefresh_interval = "1s"')
    wait_for(component.targets, "Corten has targets")
    labels = {
        "address": "127.0.0.1",
        "dc": "dc1",
        "health": "passing",
        "metadata_rack": "a",
        "node": "one",
        "service": "web",
        "service_id": "web-1",
        "service_metadata_a_b": "c",
        "service_port": "80",
        "tagged_address_wan": "192.0.2.1:81",
        "tags": ",a,b,",
    }
    expected = {f"__meta_consulagent_{name}": value for name, value in labels.items()}
    assert component.targets() == [expected | {"__address__": "127.0.0.1:80"}]
    for path, health in ("check/warn/service:web-1", "warning"), ("maintenance?enable=true", "critical"):
        put(path)
        wait_for(lambda health=health: component.targets()[0]["__meta_consulagent_health"] == health, health)
    consul.kill()
    wait_for(component.error, "the outage is reported")
    assert len(component.targets()) == 1
