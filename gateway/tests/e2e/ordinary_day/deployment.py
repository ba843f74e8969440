"""The hybrid deployment of examples/deployment, set up as docs/operate/deployment-patterns.md describes."""

import json
import os
import shutil
import ssl
import subprocess
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from hosts import Host, replace_file
from kubernetes.cluster import HOST
from ports import free_ports
from prometheus.tier import TIMEOUT, Server, require

SUITE = Path(__file__).resolve().parent
EXAMPLES = SUITE.parents[3] / "examples"
ADMIN_PASSWORD = "admin-secret"
ADMIN_PORT = 12345
OTLP_PORT = 14318
# Three scrape intervals.
VERIFY_SECONDS = 45


def replace_text(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    if old not in text:
        raise SystemExit(f"{path.name} does not contain {old!r}; adapt the suite to the example")
    replace_file(path, text.replace(old, new))


class CortenNode(Server):
    """Corten on its own host. `port` is a plain HTTP port on which nginx forwards readiness probes to it."""

    def __init__(self, corten: str, host: Host, *arguments: str) -> None:
        self.corten, self.host, self.name = corten, host, host.name
        command = [*host.prefix, corten, "run", *arguments, f"--server.http.listen-addr=0.0.0.0:{ADMIN_PORT}"]
        environment = {"PATH": os.environ["PATH"], "CORTEN_ADMIN_PASSWORD": ADMIN_PASSWORD}
        super().__init__(command, *free_ports(1), host.directory.with_suffix(".log"), environment)
        shutil.copytree(EXAMPLES / "deployment", host.directory, dirs_exist_ok=True)

    def extend(self, example: str, addition: str) -> None:
        with (self.host.directory / example).open("a") as file:
            file.write("\n" + (SUITE / addition).read_text())

    def run_cli(self, *arguments: str) -> Any:
        """Returns the output of a command. Its exit code is not checked, because an unhealthy node causes 1."""
        command = [self.corten, *arguments, "--json", f"--server=https://ops@{self.host.address}:{ADMIN_PORT}"]
        variables = {"CORTEN_CLI_PASSWORD": ADMIN_PASSWORD, "CORTEN_CLI_CA_FILE": f"{self.host.directory}/tls/ca.crt"}
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False, env=variables)
        if not result.stdout:
            raise ConnectionError(f"corten {' '.join(arguments)} failed on {self.name}: {result.stderr.strip()}")
        return json.loads(result.stdout)


class Deployment:
    def __init__(self, corten: str, directory: Path) -> None:
        self.tls = directory / "tls"
        hosts = [Host(directory, f"gateway-{number}", 10 + number) for number in (1, 2, 3)]
        join = "--cluster.join-addresses=" + ",".join(host.address for host in hosts)
        self.gateways = [
            CortenNode(corten, host, "gateway.alloy", "--cluster.enabled", "--cluster.key-file=key", join)
            for host in hosts
        ]
        hosts = [Host(directory, f"edge-{number}", 20 + number) for number in (1, 2)]
        self.agents = [CortenNode(corten, host, "managed.alloy", "--storage.budget=5GiB") for host in hosts]
        self.nodes = self.gateways + self.agents

        script = [EXAMPLES / "edge/certificates.sh", f"IP:{HOST}"]
        subprocess.run(script, cwd=directory, check=True, capture_output=True)
        self.distribute("tls/ca.crt", (self.tls / "ca.crt").read_text())
        self.distribute("key", subprocess.check_output([corten, "cluster", "key"], text=True))
        self.issue_certificates()

        for node in self.gateways:
            node.extend("gateway.alloy", "admin.alloy")
            node.extend("gateway.alloy", "pod_metrics.alloy")
            node.extend("agent.alloy", "pod_logs.alloy")
        for node in self.agents:
            node.extend("managed.alloy", "admin.alloy")
            verify = f'verify {{ period = "{VERIFY_SECONDS}s" }}'
            replace_text(node.host.directory / "managed.alloy", "verify { }", verify)
            replace_text(node.host.directory / "hybrid.env", "localhost", HOST)
            lines = (node.host.directory / "hybrid.env").read_text().splitlines()
            node.environment.update(line.split("=", 1) for line in lines if line and not line.startswith("#"))

    def distribute(self, name: str, text: str) -> None:
        for node in self.nodes:
            path = node.host.directory / name
            path.parent.mkdir(exist_ok=True)
            replace_file(path, text)

    def issue_certificates(self) -> None:
        """Gives each node a new server certificate and a new client certificate, with new keys."""
        for node in self.nodes:
            for file, usage in (("gateway", "serverAuth"), ("edge", "clientAuth")):
                command = f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30
                    -keyout new.key -out new.crt -subj /CN={node.name} -CA ca.crt -CAkey ca.key
                    -addext basicConstraints=CA:FALSE -addext extendedKeyUsage={usage}
                    -addext subjectAltName=IP:{HOST},IP:{node.host.address}"""
                subprocess.run(command.split(), cwd=self.tls, check=True, capture_output=True)
                for suffix in ("key", "crt"):
                    (self.tls / f"new.{suffix}").replace(node.host.directory / f"tls/{file}.{suffix}")

    def presents_current_certificate(self, gateway: CortenNode) -> bool:
        context = ssl.create_default_context(cafile=self.tls / "ca.crt")
        context.load_cert_chain(self.tls / "edge.crt", self.tls / "edge.key")
        connection = HTTPSConnection(gateway.host.address, OTLP_PORT, timeout=TIMEOUT, context=context)
        connection.request("GET", "/-/ready")
        presented = connection.sock.getpeercert(binary_form=True)
        connection.getresponse().read()
        connection.close()
        return presented == ssl.PEM_cert_to_DER_cert((gateway.host.directory / "tls/gateway.crt").read_text())

    def start_gateways(self, backend_urls: dict[str, str]) -> None:
        for node in self.gateways:
            node.environment.update(backend_urls, SSL_CERT_FILE="tls/ca.crt")
            node.start()
        self.wait_for_cluster()

    def wait_for_cluster(self) -> None:
        require(
            "all gateways are active",
            lambda: all(node.run_cli("status")["members"]["active"] == len(self.gateways) for node in self.gateways),
        )

    def start_agents(self) -> None:
        for node in self.agents:
            node.start()
        require("the agents run agent.alloy", lambda: all(node.run_cli("status")["sources"] for node in self.agents))

    def change_fleet(self) -> None:
        for node in self.gateways:
            replace_text(node.host.directory / "agent.alloy", '"morning"', '"afternoon"')

    def fleet_verdicts(self) -> dict[str, str]:
        [listing] = self.gateways[0].run_cli("fleet", "status")
        verdicts = {edge["id"]: f"{edge['verdict']} {edge['reason']}".strip() for edge in listing["edges"]}
        return {node.name: verdicts.get(node.name, "not listed") for node in self.agents}
