"""Compares discovery.nerve and discovery.serverset with Prometheus, against Debian's ZooKeeper."""

import json
import signal
import socket
import subprocess

from harness import DiscoveryTest
from processes import free_port

JAVA = "java", "-XX:TieredStopAtLevel=1", "-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar"


def create(path: str, **member: object) -> str:
    return f"create {path} '{json.dumps(member)}'"


class ZooKeeperTest(DiscoveryTest):
    def setUp(self) -> None:
        super().setUp()
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.start_server()

    def start_server(self) -> None:
        self.server = self.start(self.port, *JAVA, "org.apache.zookeeper.server.ZooKeeperServerMain", str(self.port), "zookeeper")
        self.wait_until(self.is_serving)

    def is_serving(self) -> bool:
        """ZooKeeper opens its port before it has loaded its data, and closes connections until then."""
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=5) as connection:
                connection.sendall(b"srvr")
                return connection.recv(4096).startswith(b"Zookeeper version")
        except OSError:
            return False

    def execute(self, *commands: str) -> None:
        client = [*JAVA, "org.apache.zookeeper.ZooKeeperMain", "-server", self.address]
        subprocess.run(client, input="\n".join([*commands, "quit\n"]), text=True, capture_output=True, check=True, timeout=120)

    def test_serverset(self) -> None:
        endpoint = {"host": "a.test", "port": 80}
        self.execute(
            "create /aurora",
            "create /aurora/web not-json",
            create("/aurora/web/full", serviceEndpoint=endpoint, additionalEndpoints={"http-admin": endpoint}, status="ALIVE", shard=3),
            create("/aurora/capitals", ServiceEndpoint={"Host": "2001:db8::1", "Port": 81}),
            *(create(f"/aurora/web/member_{n}", serviceEndpoint=endpoint | {"port": 1000 + n}) for n in range(300)),
        )
        self.compare("serverset", {"servers": [self.address], "paths": ["/aurora", "/aurora/web"]}, 302)

    def test_nerve_follows_changes_and_outages(self) -> None:
        self.execute("create /nerve", create("/nerve/a", host="a", port=1, name="web"))
        servers = [f"127.0.0.1:{free_port()}", self.address]
        component = self.compare("nerve", {"servers": servers, "paths": ["/nerve", "/later"], "timeout": "4s"}, 1)

        def expect(command: str, *addresses: str) -> None:
            self.execute(command)
            self.wait_until(lambda: tuple(component.values("__address__")) == addresses and not component.error(), command)

        expect(create("/nerve/b", host="b", port=1), "a:1", "b:1")
        expect('set /nerve/b {"host":"b","port":2}', "a:1", "b:2")
        expect(create("/later", host="c", port=1), "a:1", "b:2", "c:1")
        self.server.send_signal(signal.SIGSTOP)
        self.wait_until(lambda: "timed out" in component.error())
        self.server.kill()
        self.server.wait()
        self.assertEqual(len(component.targets()), 3)
        self.start_server()
        expect("delete /nerve/a", "b:2", "c:1")
        self.execute("create /nerve/private data world:anyone:w")
        self.wait_until(lambda: "the ACL of /nerve/private" in component.error())
