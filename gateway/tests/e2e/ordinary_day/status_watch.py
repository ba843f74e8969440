"""Polls `corten status` all day, and finds the problems that last."""

import itertools
import json
import re
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from e2e.ordinary_day.deployment import Deployment, HostNode

POLL_SECONDS = 5
LASTING_SECONDS = 60


@dataclass
class ProblemPeriod:
    """Consecutive polls that reported the same kind of problem for the same component."""

    scope: str
    message: str
    first: float
    last: float


class StatusWatch:
    def __init__(self, deployment: Deployment, hung_instance: str, journal: Path) -> None:
        self.deployment, self.hung_instance, self.journal = deployment, hung_instance, journal
        self.periods: list[ProblemPeriod] = []
        self.current: dict[str, dict[str, ProblemPeriod]] = {}
        self.has_named_hung_target = False
        # Held during a restart, because a stopped node has no status.
        self.restart_locks = {node.name: threading.Lock() for node in deployment.gateways}

    def run(self, stopping: threading.Event) -> None:
        gateways = itertools.cycle(self.deployment.gateways)
        while not stopping.wait(POLL_SECONDS):
            gateway = next(node for node in gateways if self.restart_locks[node.name].acquire(blocking=False))
            try:
                self.update("the gateways", self.poll(gateway, is_cluster=True))
            finally:
                self.restart_locks[gateway.name].release()
            for agent in self.deployment.agents:
                self.update(agent.name, self.poll(agent, is_cluster=False))

    def poll(self, node: HostNode, is_cluster: bool) -> dict[str, str]:
        """Returns the message of each problem, under a key that omits changing details."""
        try:
            status = node.run_cli("status", *(["--cluster"] if is_cluster else []))
        except ConnectionError as error:
            return {"no status": str(error)}
        with self.journal.open("a") as journal:
            print(json.dumps({"time": time.time(), "node": node.name, **status}), file=journal)

        problems = {f"unreachable {name}": f"{name} is unreachable" for name in status["unreachable"]}
        if status["deadLetters"]:
            problems["dead letters"] = f"{status['deadLetters']} dead letters"
        if is_cluster:
            problems["hung target"] = f"the hung target {self.hung_instance} is not named"
        for problem in status["problems"] + status["warnings"]:
            if problem.get("targetDown") and self.hung_instance in problem["message"]:
                self.has_named_hung_target = True
                problems.pop("hung target", None)
                if not re.search(r"\d+ targets are down", problem["message"]):
                    continue
            key = f"{problem.get('state', 'warning')}: {problem['component']}"
            problems[key] = f"{key}: {problem['message']}"
        return problems

    def update(self, scope: str, problems: dict[str, str]) -> None:
        previous, self.current[scope], now = self.current.get(scope, {}), {}, time.time()
        for key, message in problems.items():
            if key not in previous:
                previous[key] = ProblemPeriod(scope, message, now, now)
                self.periods.append(previous[key])
            previous[key].last = now
            self.current[scope][key] = previous[key]

    def lasting_problems(self) -> list[ProblemPeriod]:
        return [period for period in self.periods if period.last - period.first >= LASTING_SECONDS]
