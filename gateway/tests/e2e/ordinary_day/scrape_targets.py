"""One server for the metrics of all pods and listed targets, each of which has its own address."""

import base64
import math
import time
from dataclasses import dataclass, field

from hosts import POD_NETWORK
from http_server import BackgroundServer, RequestHandler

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


class TargetServer(BackgroundServer):
    def __init__(self) -> None:
        super().__init__(("0.0.0.0", METRICS_PORT), MetricsHandler)
        self.addresses = POD_NETWORK.hosts()
        self.targets: dict[str, ScrapeTarget] = {}
        self.passwords = ["morning-secret"]

    def add(self, tenant: str = "", response_seconds: float = 0) -> ScrapeTarget:
        target = ScrapeTarget(f"{next(self.addresses)}:{METRICS_PORT}", tenant, response_seconds)
        self.targets[target.instance] = target
        return target


class MetricsHandler(RequestHandler):
    server: TargetServer

    def do_GET(self) -> None:
        target = self.server.targets[self.headers["Host"]]
        target.scraper_addresses.add(self.client_address[0])
        login = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        if target.stopped < time.time():
            self.close_connection = True
        elif target.tenant and login.removeprefix("scraper:") not in self.server.passwords:
            self.respond(401)
        else:
            time.sleep(target.response_seconds)
            self.respond(200, f"uptime_seconds {time.time() - target.started}\n".encode())
