"""The base class of the Azure and Google Cloud tests."""

import os
import subprocess

from harness import DiscoveryTest
from processes import free_port, get


class CloudTest(DiscoveryTest):
    """Runs one gateway at a time, always with the same storage directory."""

    def gateway(self, config: str, *flags: str) -> subprocess.Popen[bytes]:
        port = free_port()
        self.url = f"http://127.0.0.1:{port}"
        (self.directory / "config").write_text(config)
        process = self.start(port, os.environ["CORTEN"], "run", "config", "--storage.path=data", f"--server.http.listen-addr=127.0.0.1:{port}", *flags)
        self.wait_until(lambda: get(f"{self.url}/-/ready"), "readiness")
        return process

    def scrape(self, exporter: str, query: str = "") -> list[str]:
        page = get(f"{self.url}/api/v0/component/prometheus.exporter.{exporter}.test/metrics?{query}")
        return [line for line in page.splitlines() if not line.startswith("#")]
