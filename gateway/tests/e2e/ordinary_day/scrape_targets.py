"""One server for the metrics of all pods and listed targets, each of which has its own address."""

import base64
import math
import time
from dataclasses import dataclass, field

from e2e.harness import Request, Response
from e2e.ordinary_day.hosts import POD_NETWORK

METRICS_PORT = 8080
SCRAPE_TIMEOUT_SECONDS = 10
HANG_SECONDS = 60


@dataclass
class ScrapeTarget:
    instance: str
    # Only pods have a tenant, and only they require a password.
    tenant: str = ""
    response_seconds: float = 0
    started: float = field(default_factory=time.time)
    stopped: float = math.inf
    scraper_addresses: set[str] = field(default_factory=set)


class TargetServer:
    """A handler for a MockBackend on METRICS_PORT of all addresses."""

    def __init__(self) -> None:
        self.addresses = POD_NETWORK.hosts()
        self.targets: dict[str, ScrapeTarget] = {}
        self.passwords = ["morning-secret"]

    def add(self, tenant: str = "", response_seconds: float = 0) -> ScrapeTarget:
        target = ScrapeTarget(f"{next(self.addresses)}:{METRICS_PORT}", tenant, response_seconds)
        self.targets[target.instance] = target
        return target

    def __call__(self, request: Request) -> Response:
        target = self.targets[request.headers["Host"]]
        target.scraper_addresses.add(request.client[0])
        login = base64.b64decode(request.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        if target.stopped < time.time():
            raise ConnectionResetError
        if target.tenant and login.removeprefix("scraper:") not in self.passwords:
            return Response(401)
        time.sleep(target.response_seconds)
        return Response(200, f"uptime_seconds {time.time() - target.started}\n", {"Content-Type": "text/plain"})
