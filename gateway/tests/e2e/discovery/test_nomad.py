"""Tests discovery.nomad against a real Nomad agent. Neither packaged Prometheus has this mechanism."""


from e2e.discovery.comparison import SERVERS, wait_for
from e2e.harness import http, run

NOMAD = SERVERS.path / "bin/nomad"
URL = "http://127.0.0.1:4646"
# The denied fingerprinters query cloud metadata services.
AGENT = """
disable_update_check = true
consul {
  auto_advertise   = false
  client_auto_join = false
  server_auto_join = false
}
client {
  cpu_total_compute = 1000
  options = {
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "consul,vault,env_aws,env_azure,env_digitalocean,env_gce"
  }
}
"""
# A private file system keeps cgroups off the host. As root, the agent would need a second user in the namespace.
START = """
mount -t ramfs none /sys/fs/cgroup
exec unshare --map-user=1000 "$0" agent -dev -config=agent.hcl -log-level=warn
"""
JOB = """
job "shop" {
  group "web" {
    network {
      port "http" { static = 8080 }
    }
    service {
      provider = "nomad"
      name     = "web-api"
      port     = "http"
      tags     = ["a", "b"]
    }
    task "idle" {
      driver = "raw_exec"
      config { command = "/bin/true" }
      # The task waits for this variable indefinitely, so the service is registered without starting a process.
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/shop\\" }}{{ .value }}{{ end }}"
        destination = "local/value"
      }
    }
  }
}
"""


def test_services(discovery):
    (discovery.directory / "agent.hcl").write_text(AGENT)
    discovery.environment["TMPDIR"] = discovery.directory
    namespaces = "--map-root-user", "--mount-proc", "--pid", "--kill-child"
    discovery.process("unshare", *namespaces, "sh", "-ec", START, NOMAD, name="nomad", ready=4646)
    wait_for(lambda: '"ready"' in http(f"{URL}/v1/nodes").text, "Nomad's node is ready")
    run(NOMAD, "job", "run", "-detach", "-", input=JOB)
    component = discovery.component("nomad", 'refresh_interval = "1s"')
    wait_for(component.targets, "Corten has targets")
    [service] = http(f"{URL}/v1/service/web-api").json()
    labels = {"address": "127.0.0.1", "dc": "dc1", "namespace": "default", "node_id": service["NodeID"], "tags": ",a,b,"}
    labels |= {"service": "web-api", "service_address": "127.0.0.1", "service_id": service["ID"], "service_port": "8080"}
    assert component.targets() == [{"__address__": "127.0.0.1:8080"} | {f"__meta_nomad_{name}": value for name, value in labels.items()}]
    run(NOMAD, "job", "stop", "-detach", "shop")
    wait_for(lambda: not component.targets(), "the targets are gone")
