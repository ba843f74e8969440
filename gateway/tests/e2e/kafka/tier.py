"""Runs Kafka brokers and gateways on loopback."""

import contextlib
import http.client
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

TIMEOUT = 150  # seconds
JVM = ("-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")  # for a fast start


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.5)


def request(port: int, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Returns the status and body of the response. The status is 0 if there is none."""
    try:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException):
        return 0, ""


class Tier:
    """The processes of one test."""

    def __init__(self, corten: str, jars: str, directory: Path) -> None:
        self.corten, self.jars, self.directory = corten, jars, directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.sockets: dict[str, socket.socket] = {}
        self.brokers: list[str] = []
        self.settings_by_broker: dict[int, str] = {}

    def port(self, name: str) -> int:
        """A port that stays bound, so that no outgoing connection takes it while its server is down."""
        if name not in self.sockets:
            reserved = socket.socket()
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind(("127.0.0.1", 0))
            self.sockets.setdefault(name, reserved)
        return self.sockets[name].getsockname()[1]

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.port(name)}"

    def start(self, name: str, *command: str) -> None:
        with open(self.directory / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def destroy(self, name: str) -> None:
        """Kills a process and deletes its data."""
        self.kill(name)
        shutil.rmtree(self.directory / name)

    def start_kafka(self, count: int, settings: str = "", *format_options: str) -> None:
        """Starts kafka1 to kafkaN. The first one is also the controller."""
        self.brokers = [self.address(f"kafka{node}") for node in range(1, count + 1)]
        controller = self.address("controller")
        for node, address in enumerate(self.brokers, 1):
            path = self.directory / f"kafka{node}.properties"
            path.write_text(f"""
process.roles=broker{",controller" if node == 1 else ""}
node.id={node}
controller.quorum.voters=1@{controller}
listeners=PLAINTEXT://{address}{f",CONTROLLER://{controller}" if node == 1 else ""}
controller.listener.names=CONTROLLER
log.dirs={self.directory}/kafka{node}
log.cleaner.dedupe.buffer.size=4194304
offsets.topic.num.partitions=3
offsets.topic.replication.factor={count}
group.initial.rebalance.delay.ms=0
{settings}
{self.settings_by_broker.get(node, "")}
""")
            self.tool("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(path), *format_options)
            self.start_broker(f"kafka{node}")
        until("the brokers listen", lambda: all(self.listens(f"kafka{node + 1}") for node in range(count)))

    def listens(self, name: str) -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", self.port(name))) == 0

    def start_broker(self, name: str) -> None:
        self.start(name, "java", *JVM, "-cp", f"{self.jars}/*", "kafka.Kafka", f"{self.directory}/{name}.properties")

    def tool(self, *arguments: str, text: bytes = b"") -> None:
        self.start("tool", "java", *JVM, "-cp", f"{self.jars}/*", *arguments)
        self.processes["tool"].communicate(text, TIMEOUT)
        assert self.processes["tool"].returncode == 0, arguments

    def create_topic(self, name: str, *settings: str) -> None:
        options = [f"--bootstrap-server={self.brokers[0]}", f"--topic={name}", "--partitions=3"]
        options += [f"--replication-factor={len(self.brokers)}", *(f"--config={setting}" for setting in settings)]
        self.tool("org.apache.kafka.tools.TopicCommand", "--create", *options)

    def start_gateway(self, name: str, configuration: str, *more_flags: str) -> None:
        path = self.directory / f"{name}.alloy"
        path.write_text(configuration)
        flags = [f"--server.http.listen-addr={self.address(name)}", f"--storage.path={self.directory / name}"]
        self.start(name, self.corten, "run", str(path), *flags, *more_flags)
        until(f"{name} is ready", lambda: self.processes[name].poll() or request(self.port(name), "/-/ready")[0] == 200)
        assert self.processes[name].poll() is None, f"{name} has exited"

    def metric(self, gateway: str, name: str, *labels: str) -> list[float]:
        """The values of the series of a metric that contain all the strings in `labels`."""
        lines = request(self.port(gateway), "/metrics")[1].splitlines()
        series = (line for line in lines if line.startswith(name + "{") and all(label in line for label in labels))
        return [float(line.split()[-1]) for line in series]

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()


@contextlib.contextmanager
def running_tier(corten: str, jars: str) -> Iterator[Tier]:
    """Stops all processes at the end, and keeps their logs and data after a failure."""
    tier = Tier(corten, jars, Path(tempfile.mkdtemp(prefix="corten-kafka-")))
    try:
        yield tier
    except BaseException:
        print(f"logs and data are in {tier.directory}", file=sys.stderr)
        raise
    finally:
        for name in list(tier.processes):
            tier.kill(name)
    shutil.rmtree(tier.directory)
