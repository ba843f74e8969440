"""Emulates the container log files of a Kubernetes node, and the API server that lists its pods."""

# mypy: disable-error-code="import-not-found"

import json
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from io import FileIO
from pathlib import Path
from random import Random

from e2e.harness import MockBackend
from e2e.kubernetes.mock_api import MockApiServer
from telemetry import generate_pod_name

PODS = 100
WRITES_PER_SECOND = 20


def generate_entry(random: Random) -> str:
    """Returns a line in the CRI format without its timestamp. With one, it has about 245 bytes."""
    fields = {
        "level": random.choices(["info", "warn", "error"], [8, 1, 1])[0],
        "msg": f"handled request in {random.randrange(900)} ms",
        "trace_id": random.randbytes(16).hex(),
        "method": random.choice(["GET", "POST"]),
        "path": f"/api/{random.choice(['cart', 'orders', 'search'])}/{random.randrange(10**6)}",
        "status": random.choices([200, 404, 500], [8, 1, 1])[0],
        "size": random.randrange(10**5),
        "address": f"192.0.2.{random.randrange(255)}",
    }
    return f"stdout F {json.dumps(fields)}\n"


class KubernetesNode:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (self.directory / "containers").mkdir()
        self.random = Random(1)
        self.logs: list[FileIO] = []
        self.written_lines = 0

        self.api = MockApiServer()
        server = MockBackend(self.api, keep_requests=False).start()
        stack.callback(server.close)
        self.url = server.url
        self.api.set("/api/v1/nodes", {"metadata": {"name": "node"}})
        self.api.set("/api/v1/namespaces", {"metadata": {"name": "shop"}})

    def format_kubeconfig(self) -> str:
        context = {"name": "bench", "context": {"cluster": "bench", "user": "bench"}}
        cluster = {"name": "bench", "cluster": {"server": self.url}}
        return json.dumps({"clusters": [cluster], "users": [{"name": "bench"}], "contexts": [context], "current-context": "bench"})

    def start_pod(self) -> None:
        """Adds a pod with one container, which logs one line."""
        name, uid, container = generate_pod_name(len(self.logs)), str(uuid.UUID(bytes=self.random.randbytes(16))), self.random.randbytes(32).hex()
        path = self.directory / f"pods/shop_{name}_{uid}/app/0.log"
        path.parent.mkdir(parents=True)
        self.logs.append(self.stack.enter_context(FileIO(path, "a")))
        (self.directory / f"containers/{name}_shop_app-{container}.log").symlink_to(path)

        status = {"name": "app", "containerID": f"containerd://{container}", "state": {"running": {}}}
        pod = {
            "metadata": {"name": name, "namespace": "shop", "uid": uid},
            "spec": {"nodeName": "node", "containers": [{"name": "app", "image": "shop"}]},
            "status": {"phase": "Running", "podIP": "127.0.0.1", "containerStatuses": [status]},
        }
        self.api.set("/api/v1/pods", pod)
        self.append_line(self.logs[-1], generate_entry(self.random))

    def append_line(self, log: FileIO, entry: str) -> None:
        log.write(f"{datetime.now(UTC).isoformat(timespec='microseconds')[:-6]}000Z {entry}".encode())
        self.written_lines += 1


@contextmanager
def run_node() -> Iterator[KubernetesNode]:
    with ExitStack() as stack:
        node = KubernetesNode(stack)
        for _ in range(PODS):
            node.start_pod()
        yield node


def prepare_lines(rates: dict[KubernetesNode, int], seconds: int) -> Callable[[], None]:
    """Returns a function that writes the given number of lines a second on each node, to random pods."""
    lines = {node: [(node.random.choice(node.logs), generate_entry(node.random)) for _ in range(rate * seconds)] for node, rate in rates.items()}

    def write_lines() -> None:
        start = time.monotonic()
        for step in range(seconds * WRITES_PER_SECOND):
            for node, rate in rates.items():
                for log, entry in lines[node][step * rate // WRITES_PER_SECOND : (step + 1) * rate // WRITES_PER_SECOND]:
                    node.append_line(log, entry)
            time.sleep(max(0, start + (step + 1) / WRITES_PER_SECOND - time.monotonic()))

    return write_lines
