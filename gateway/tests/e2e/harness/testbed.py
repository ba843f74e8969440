"""Owns everything that a test starts."""

import collections
import contextlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TypeVar

from .backend import Handler, MockBackend
from .cluster import Cluster
from .node import Node
from .process import Process

Adopted = TypeVar("Adopted", bound=Process)


class Testbed(contextlib.ExitStack):
    """A temporary directory with processes and mocks, which end in reverse order. Each starts unless start=False."""

    __test__ = False

    def __init__(self, corten: Path, directory: Path) -> None:
        super().__init__()
        self.corten, self.directory = corten, directory
        self.processes: list[Process] = []
        self.name_counts: collections.Counter[str] = collections.Counter()

    def unique(self, name: str) -> str:
        self.name_counts[name] += 1
        return name if self.name_counts[name] == 1 else f"{name}.{self.name_counts[name]}"

    def adopt(self, process: Adopted, *, start: bool = True) -> Adopted:
        self.processes.append(process)
        self.callback(process.close)
        return process.start() if start else process

    def process(self, *command: object, name: str = "", start: bool = True, **options: Any) -> Process:
        """The options are those of `Process`."""
        log = self.directory / f"{self.unique(name or Path(str(command[0])).name)}.log"
        return self.adopt(Process(command, log, **options), start=start)

    def node(
        self, config: str | Path, *, name: str = "node", binary: Path | None = None, start: bool = True, **options: Any
    ) -> Node:
        """The options are those of `Node`."""
        return self.adopt(Node(binary or self.corten, self.directory / self.unique(name), config, **options), start=start)

    def cluster(self, config: str | Path | Sequence[str], size: int = 3, *, start: bool = True, **options: Any) -> Cluster:
        """Creates node-0, node-1 and so on, with one configuration or one for each. The options are those of `node`."""
        configs = [config] * size if isinstance(config, str | Path) else config
        nodes = [self.node(text, name=f"node-{index}", start=False, **options) for index, text in enumerate(configs)]
        cluster = Cluster(nodes, self.directory / self.unique("cluster-key"))
        if start:
            cluster.start()
        return cluster

    def backend(self, handler: Handler | None = None, *, start: bool = True, **options: Any) -> MockBackend:
        """The options are those of `MockBackend`."""
        backend = MockBackend(handler, **options)
        self.callback(backend.close)
        return backend.start() if start else backend
