"""A load balancer for the SDKs, which records the lines that Corten acknowledges."""

import contextlib
import itertools
import time
from typing import NamedTuple

from e2e.harness import Node, Request, Response
from e2e.log_budget.protocols import PATHS, find_fields, post


class SentLine(NamedTuple):
    # Empty for a line outside a trace.
    trace_id: str
    # The body, and the keys and values of the attributes.
    size: int


class RecordingBalancer:
    """Sends each attempt to the next node, so the spans and logs of a trace arrive at different nodes."""

    def __init__(self, nodes: list[Node], tenants: tuple[str, ...]) -> None:
        self.nodes = itertools.cycle(nodes)
        # By tenant and body, which is unique.
        self.lines: dict[str, dict[str, SentLine]] = {tenant: {} for tenant in tenants}
        self.failed_requests = 0

    def handle(self, request: Request) -> Response:
        path, tenant, body = request.path, request.tenant, request.body
        for node in itertools.islice(self.nodes, 100):
            with contextlib.suppress(OSError):
                if post(node.ports["otlp"], path, body, {"X-Scope-OrgID": tenant}) == 200:
                    if path == PATHS["otlp"]:
                        self.record(tenant, body)
                    return Response(200)
            time.sleep(0.05)
        self.failed_requests += 1
        return Response(503)

    def record(self, tenant: str, request: bytes) -> None:
        for record in find_fields(request, 1, 2, 2):
            [body] = find_fields(record, 5, 1)
            size = len(body) + sum(map(len, [*find_fields(record, 6, 1), *find_fields(record, 6, 2, 1)]))
            self.lines[tenant][body.decode()] = SentLine(b"".join(find_fields(record, 9)).hex(), size)
