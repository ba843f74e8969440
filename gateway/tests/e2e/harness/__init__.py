"""The processes, mocks and tools that all suites share. See docs/contributing/test-suites.md."""

from .backend import Certificates, MockBackend, Request, Response
from .cluster import Cluster
from .node import Node
from .ports import free_port, free_ports
from .process import Process, http, run
from .testbed import Testbed
from .tools import REPOSITORY, Tool, launch
from .waiting import wait_until

__all__ = [
    "REPOSITORY", "Certificates", "Cluster", "MockBackend", "Node", "Process", "Request", "Response", "Testbed", "Tool",
    "free_port", "free_ports", "http", "launch", "run", "wait_until",
]  # fmt: skip
