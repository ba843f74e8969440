"""One `corten run`."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import requests
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from .ports import free_port
from .process import Process, http


def parse_metrics(text: str, prefix: str = "") -> list[Sample]:
    """Returns the samples whose name has `prefix`. Without the TYPE lines, the parser keeps every name as it is."""
    lines = [line for line in text.splitlines() if line.startswith(prefix) and not line.startswith("#")]
    return [sample for family in text_string_to_metric_families("\n".join(lines)) for sample in family.samples]


class Node(Process):
    """A gateway in its own directory. Changes to `binary`, `flags` and `wrapper` apply at the next start.

    `config` is the text of a configuration, or the path of an existing one.
    `flags` has no dashes, as in {"cluster.zone": "a"}. True is a flag without a value, and None omits a flag.
    For each name in `ports`, such as "otlp", the configuration can read a free port with sys.env("OTLP_PORT").
    `wrapper` is a command that runs the binary, such as `nsenter`.
    """

    def __init__(
        self,
        binary: Path,
        directory: Path,
        config: str | Path,
        *,
        flags: Mapping[str, object] | None = None,
        ports: Sequence[str] = (),
        wrapper: Sequence[object] = (),
        address: str | None = None,
        **options: Any,
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.binary, self.directory, self.wrapper = binary, directory, list(wrapper)
        self.address = address or f"127.0.0.1:{free_port()}"
        self.url = f"http://{self.address}"
        self.storage = directory / "data"
        self.config = config if isinstance(config, Path) else directory / "config.alloy"
        if isinstance(config, str):
            self.config.write_text(config)
        self.flags = {"server.http.listen-addr": self.address, "storage.path": self.storage, **(flags or {})}
        self.ports = {name: free_port() for name in ports}
        super().__init__([], directory / f"{directory.name}.log", **{"ready": f"{self.url}/-/ready"} | options)
        self.environment |= {f"{name.upper()}_PORT": port for name, port in self.ports.items()}

    def command_line(self) -> list[object]:
        given = {name: value for name, value in self.flags.items() if value is not None}
        flags = [f"--{name}" if value is True else f"--{name}={value}" for name, value in given.items()]
        return [*self.wrapper, self.binary, "run", self.config, *flags]

    def request(self, path: str, data: Any = None, **options: Any) -> requests.Response:
        """Calls the admin server. The options are those of `http`."""
        return http(self.url + path, data, **options)

    def reload(self, config: str) -> None:
        self.config.write_text(config)
        self.request("/-/reload", method="POST")

    def samples(self, prefix: str = "") -> list[Sample]:
        """The node's own metrics whose name has `prefix`."""
        return parse_metrics(self.request("/metrics").text, prefix)

    def metric(self, name: str, /, **labels: str) -> float:
        """The sum of the series that have this name and these labels."""
        samples = self.samples(name)
        return sum(one.value for one in samples if one.name == name and labels.items() <= one.labels.items())
