"""Tests discovery.nomad against a real Nomad agent. Neither packaged Prometheus has this mechanism."""

import json
import subprocess

from harness import DiscoveryTest
from processes import get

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
exec unshare --map-user=1000 nomad agent -dev -config=agent.hcl -log-level=warn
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


class NomadTest(DiscoveryTest):
    def test_services(self) -> None:
        (self.directory / "agent.hcl").write_text(AGENT)
        self.start(4646, "unshare", "--mount-proc", "--pid", "--kill-child", "sh", "-ec", START, TMPDIR=str(self.directory))
        self.wait_until(lambda: '"ready"' in get(f"{URL}/v1/nodes"))
        subprocess.run(["nomad", "job", "run", "-detach", "-"], input=JOB, text=True, check=True, capture_output=True)
        component = self.component("nomad", 'refresh_interval = "1s"')
        self.wait_until(component.targets)
        [service] = json.loads(get(f"{URL}/v1/service/web-api"))
        labels = {"address": "127.0.0.1", "dc": "dc1", "namespace": "default", "node_id": service["NodeID"], "tags": ",a,b,"}
        labels |= {"service": "web-api", "service_address": "127.0.0.1", "service_id": service["ID"], "service_port": "8080"}
        self.assertEqual(component.targets(), [{"__address__": "127.0.0.1:8080"} | {f"__meta_nomad_{name}": value for name, value in labels.items()}])
        subprocess.run(["nomad", "job", "stop", "-detach", "shop"], check=True, capture_output=True)
        self.wait_until(lambda: not component.targets())
