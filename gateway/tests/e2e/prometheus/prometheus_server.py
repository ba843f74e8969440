"""A real Prometheus that accepts remote write."""

import json

from e2e.harness import Process, free_port, http
from e2e.harness.node import parse_metrics


class Prometheus(Process):
    """Debian's Prometheus, unless `binary` is another. It has default settings apart from `config` and `flags`."""

    def __init__(self, testbed, config=None, *flags, binary="prometheus", name="prometheus", start=True):
        base = testbed.directory / testbed.unique(name)
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"http://{self.address}"
        self.config = base.with_name(f"{base.name}.yml")
        self.config.write_text(json.dumps(config or {}))
        command = [
            binary,
            f"--config.file={self.config}",
            f"--storage.tsdb.path={base}",
            f"--web.listen-address={self.address}",
            "--web.enable-remote-write-receiver",
            *flags,
        ]
        super().__init__(command, base.with_name(f"{base.name}.log"), ready=f"{self.url}/-/ready")
        testbed.adopt(self, start=start)

    def api(self, path, **parameters):
        return http(f"{self.url}/api/v1/{path}", params=parameters).json()["data"]

    def query(self, expression, time=None):
        return self.api("query", query=expression, time=time)["result"]

    def metric(self, name, **labels):
        """The sum of Prometheus's own series that have this name and these labels."""
        samples = parse_metrics(http(f"{self.url}/metrics").text, name)
        return sum(one.value for one in samples if labels.items() <= one.labels.items())
