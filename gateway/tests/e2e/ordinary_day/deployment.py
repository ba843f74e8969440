"""The hybrid deployment of examples/deployment, set up as docs/operate/deployment-patterns.md describes."""

import json
import shutil
import socket
import ssl
from pathlib import Path
from typing import Any

from e2e.harness import REPOSITORY, Node, Testbed, http, run, wait_until
from e2e.kubernetes.cluster import HOST
from e2e.ordinary_day.hosts import Host, replace_file

EXAMPLES = REPOSITORY / "examples"
# For each step, in seconds.
TIMEOUT = 120
ADMIN_PASSWORD = "admin-secret"
ADMIN_PORT = 12345
OTLP_PORT = 14318
# Three scrape intervals.
VERIFY_SECONDS = 45


def replace_text(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert old in text, f"{path.name} does not contain {old!r}; adapt the suite to the example"
    replace_file(path, text.replace(old, new))


class HostNode(Node):
    """Runs one of the example files on its own host, with TLS and a login on its admin server."""

    def __init__(self, corten: Path, host: Host, example: str, flags: dict[str, object]) -> None:
        shutil.copytree(EXAMPLES / "deployment", host.directory, dirs_exist_ok=True)
        self.host, self.ca_file = host, str(host.directory / "tls/ca.crt")
        super().__init__(
            corten,
            host.directory,
            host.directory / example,
            flags={"server.http.listen-addr": f"0.0.0.0:{ADMIN_PORT}", **flags},
            wrapper=host.prefix,
            environment={"CORTEN_ADMIN_PASSWORD": ADMIN_PASSWORD},
            ready=lambda: http(f"https://{host.address}:{ADMIN_PORT}/-/ready", verify=self.ca_file),
        )

    def extend(self, example: str, addition: str) -> None:
        with (self.directory / example).open("a") as file:
            file.write("\n" + Path(__file__).with_name(addition).read_text())

    def run_cli(self, *arguments: str) -> Any:
        """Returns the output of a command. Its exit code is not checked, because an unhealthy node causes 1."""
        command = [self.binary, *arguments, "--json", f"--server=https://ops@{self.host.address}:{ADMIN_PORT}"]
        variables = {"CORTEN_CLI_PASSWORD": ADMIN_PASSWORD, "CORTEN_CLI_CA_FILE": self.ca_file}
        result = run(*command, environment=variables, timeout=TIMEOUT, check=False)
        if not result.stdout:
            raise ConnectionError(f"corten {' '.join(arguments)} failed on {self.name}: {result.stderr.strip()}")
        return json.loads(result.stdout)


class Deployment:
    def __init__(self, testbed: Testbed) -> None:
        def create_nodes(hosts: list[Host], example: str, flags: dict[str, object]) -> list[HostNode]:
            return [testbed.adopt(HostNode(testbed.corten, host, example, flags), start=False) for host in hosts]

        hosts = [Host(testbed, f"gateway-{number}", 10 + number) for number in (1, 2, 3)]
        addresses = ",".join(host.address for host in hosts)
        flags = {"cluster.enabled": True, "cluster.key-file": "key", "cluster.join-addresses": addresses}
        self.gateways = create_nodes(hosts, "gateway.alloy", flags)
        hosts = [Host(testbed, f"edge-{number}", 20 + number) for number in (1, 2)]
        self.agents = create_nodes(hosts, "managed.alloy", {"storage.budget": "5GiB"})
        self.nodes = self.gateways + self.agents

        self.tls = testbed.directory / "tls"
        run(EXAMPLES / "edge/certificates.sh", f"IP:{HOST}", cwd=testbed.directory)
        self.distribute("tls/ca.crt", (self.tls / "ca.crt").read_text())
        self.distribute("key", run(testbed.corten, "cluster", "key").stdout)
        self.issue_certificates()

        for node in self.gateways:
            node.extend("gateway.alloy", "admin.alloy")
            node.extend("gateway.alloy", "pod_metrics.alloy")
            node.extend("agent.alloy", "pod_logs.alloy")
        for node in self.agents:
            node.extend("managed.alloy", "admin.alloy")
            verify = f'verify {{ period = "{VERIFY_SECONDS}s" }}'
            replace_text(node.directory / "managed.alloy", "verify { }", verify)
            replace_text(node.directory / "hybrid.env", "localhost", HOST)
            lines = (node.directory / "hybrid.env").read_text().splitlines()
            node.environment.update(line.split("=", 1) for line in lines if line and not line.startswith("#"))

    def distribute(self, name: str, text: str) -> None:
        for node in self.nodes:
            path = node.directory / name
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
                run(*command.split(), cwd=self.tls)
                for suffix in ("key", "crt"):
                    (self.tls / f"new.{suffix}").replace(node.directory / f"tls/{file}.{suffix}")

    def presents_current_certificate(self, gateway: HostNode) -> bool:
        context = ssl.create_default_context(cafile=self.tls / "ca.crt")
        context.load_cert_chain(self.tls / "edge.crt", self.tls / "edge.key")
        with (
            socket.create_connection((gateway.host.address, OTLP_PORT), TIMEOUT) as connection,
            context.wrap_socket(connection, server_hostname=gateway.host.address) as tls,
        ):
            presented = tls.getpeercert(binary_form=True)
            tls.sendall(b"GET /-/ready HTTP/1.0\r\n\r\n")
            assert tls.recv(5) == b"HTTP/", "the gateway does not accept the client certificate"
        return presented == ssl.PEM_cert_to_DER_cert((gateway.directory / "tls/gateway.crt").read_text())

    def start_gateways(self, backend_urls: dict[str, str]) -> None:
        for node in self.gateways:
            node.environment.update(backend_urls, SSL_CERT_FILE="tls/ca.crt")
            node.start()
        self.wait_for_cluster()

    def wait_for_cluster(self) -> None:
        wait_until(
            lambda: all(node.run_cli("status")["members"]["active"] == len(self.gateways) for node in self.gateways),
            "all gateways are active",
            TIMEOUT,
            interval=0.25,
        )

    def start_agents(self) -> None:
        for node in self.agents:
            node.start()
        for node in self.agents:
            wait_until(lambda node=node: node.run_cli("status")["sources"], f"{node.name} runs agent.alloy", TIMEOUT)

    def change_fleet(self) -> None:
        for node in self.gateways:
            replace_text(node.directory / "agent.alloy", '"morning"', '"afternoon"')

    def fleet_verdicts(self) -> dict[str, str]:
        [listing] = self.gateways[0].run_cli("fleet", "status")
        verdicts = {edge["id"]: f"{edge['verdict']} {edge['reason']}".strip() for edge in listing["edges"]}
        return {node.name: verdicts.get(node.name, "not listed") for node in self.agents}
