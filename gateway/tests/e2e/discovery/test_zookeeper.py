"""Compares discovery.nerve and discovery.serverset with Prometheus, against Debian's ZooKeeper."""

import json
import signal
import socket

from e2e.discovery.comparison import wait_for
from e2e.harness import free_port, run

JAVA = "java", "-XX:TieredStopAtLevel=1", "-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar"


def create(path, **member):
    return f"create {path} '{json.dumps(member)}'"


class ZooKeeper:
    def __init__(self, discovery):
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        main = "org.apache.zookeeper.server.ZooKeeperServerMain"
        self.server = discovery.process(*JAVA, main, self.port, "zookeeper", ready=self.is_serving)

    def is_serving(self):
        """ZooKeeper opens its port before it has loaded its data, and closes connections until then."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=5) as connection:
            connection.sendall(b"srvr")
            return connection.recv(4096).startswith(b"Zookeeper version")

    def execute(self, *commands):
        script = "\n".join([*commands, "quit\n"])
        run(*JAVA, "org.apache.zookeeper.ZooKeeperMain", "-server", self.address, input=script, timeout=120)


def test_serverset(discovery):
    zookeeper = ZooKeeper(discovery)
    endpoint = {"host": "a.test", "port": 80}
    zookeeper.execute(
        "create /aurora",
        "create /aurora/web not-json",
        create("/aurora/web/full", serviceEndpoint=endpoint, additionalEndpoints={"http-admin": endpoint}, status="ALIVE", shard=3),
        create("/aurora/capitals", ServiceEndpoint={"Host": "2001:db8::1", "Port": 81}),
        *(create(f"/aurora/web/member_{n}", serviceEndpoint=endpoint | {"port": 1000 + n}) for n in range(300)),
    )
    discovery.compare("serverset", {"servers": [zookeeper.address], "paths": ["/aurora", "/aurora/web"]}, 302)


def test_nerve_follows_changes_and_outages(discovery):
    zookeeper = ZooKeeper(discovery)
    zookeeper.execute("create /nerve", create("/nerve/a", host="a", port=1, name="web"))
    servers = [f"127.0.0.1:{free_port()}", zookeeper.address]
    component = discovery.compare("nerve", {"servers": servers, "paths": ["/nerve", "/later"], "timeout": "4s"}, 1)

    def expect(command, *addresses):
        zookeeper.execute(command)
        wait_for(lambda: tuple(component.values("__address__")) == addresses and not component.error(), command)

    expect(create("/nerve/b", host="b", port=1), "a:1", "b:1")
    expect('set /nerve/b {"host":"b","port":2}', "a:1", "b:2")
    expect(create("/later", host="c", port=1), "a:1", "b:2", "c:1")
    zookeeper.server.send_signal(signal.SIGSTOP)
    wait_for(lambda: "timed out" in component.error(), "the timeout is reported")
    zookeeper.server.kill()
    assert len(component.targets()) == 3
    zookeeper.server.start()
    expect("delete /nerve/a", "b:2", "c:1")
    zookeeper.execute("create /nerve/private data world:anyone:w")
    wait_for(lambda: "the ACL of /nerve/private" in component.error(), "the ACL is reported")
