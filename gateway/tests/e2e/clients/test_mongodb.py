"""Tests prometheus.exporter.mongodb against real servers."""

import re
import signal
from functools import partial
from urllib.parse import quote

import pytest

from e2e.harness import Tool, free_port, run, wait_until

MONGODB = Tool.conda("mongodb", "mongodb=8.3.7")
pytestmark = pytest.mark.needs("openssl", MONGODB)
wait_for = partial(wait_until, seconds=90, interval=0.5)

UP = r'up\{cluster_role="mongod"\} 1'
DOWN = r"up\{.*\} 0"
# The uptime is available only after authentication.
AUTHENTICATED = r"ss_uptime\{.*"


@pytest.fixture
def bed(testbed):
    return MongoBed(testbed)


class MongoBed:
    def __init__(self, testbed):
        self.testbed, self.directory = testbed, testbed.directory

    def server(self, *flags, binary="mongod"):
        port = free_port()
        if binary == "mongod":
            (self.directory / str(port)).mkdir()
            flags += (f"--dbpath={port}", "--wiredTigerCacheSizeGB=0.25", "--oplogSize=16")
        flags += (f"--port={port}", "--bind_ip=127.0.0.1", f"--unixSocketPrefix={self.directory}", f"--logpath={port}.log")
        return f"127.0.0.1:{port}", self.testbed.process(MONGODB.path / "bin" / binary, *flags, ready=port, start_seconds=300)

    def client(self, address):
        # The import is slow, and every suite imports this file.
        from pymongo import MongoClient

        return self.testbed.enter_context(MongoClient(f"mongodb://{address}", directConnection=True))

    def initiate(self, name, primary, *others):
        client = self.client(primary)
        members = [{"_id": index, **member} for index, member in enumerate([{"host": primary}, *others])]
        client.admin.command("replSetInitiate", {"_id": name, "members": members})
        wait_for(lambda: client.admin.command("hello")["isWritablePrimary"], f"{name} has a primary")
        return client

    def exporters(self, **addresses):
        block = 'prometheus.exporter.mongodb "{}" {{ mongodb_uri = "mongodb://{}" }}\n'
        self.node = self.testbed.node("".join(block.format(*item) for item in addresses.items()), cwd=self.directory)

    def expect(self, exporter, *patterns):
        """Waits for a scrape in which every pattern matches a line."""

        def matches():
            text = self.node.request(f"/api/v0/component/prometheus.exporter.mongodb.{exporter}/metrics", timeout=60).text
            return all(re.search(f"(?m)^mongodb_{pattern}$", text) for pattern in patterns)

        wait_for(matches, f"{exporter}: {patterns}")

    def certificates(self):
        """Creates a self-signed server certificate marked CA:TRUE, and a client certificate without extensions."""
        key = "-newkey rsa:2048 -nodes -keyout"
        for command in (
            f"req -x509 {key} server.key -out server.crt -subj /O=servers/CN=server -addext subjectAltName=IP:127.0.0.1",
            f"req {key} client.key -out client.csr -subj /CN=client",
            "x509 -req -in client.csr -CA server.crt -CAkey server.key -set_serial 2 -out client.crt",
            "pkey -in client.key -aes256 -passout pass:sesame -out pkcs8.key",
            "pkey -in client.key -aes256 -passout pass:sesame -traditional -out traditional.key",
        ):
            run("openssl", *command.split(), cwd=self.directory)
        for name in "server", "client":
            parts = [(self.directory / f"{name}.{suffix}").read_text() for suffix in ("crt", "key")]
            (self.directory / f"{name}.pem").write_text("".join(parts))


def test_authentication_and_uri_forms(bed):
    bed.certificates()
    host, _ = bed.server("--auth", "--tlsMode=allowTLS", "--tlsCertificateKeyFile=server.pem", "--tlsCAFile=server.crt")
    bed.client(host).admin.command("createUser", "root", pwd="root", roles=["root"])
    root = bed.client(f"root:root@{host}")
    roles = [{"role": "clusterMonitor", "db": "admin"}]
    root.admin.command("createUser", "new", pwd="p@ss/ü", roles=roles, mechanisms=["SCRAM-SHA-256"])
    root.shop.command("createUser", "old", pwd="old", roles=roles, mechanisms=["SCRAM-SHA-1"])
    root["$external"].command("createUser", "CN=client", roles=roles)
    root.shop.orders.insert_many([{"n": n} for n in range(7)])
    # More documents than fit in the first batch of a cursor.
    root.admin.pbmConfig.insert_one({})
    root.admin.pbmAgents.insert_many([{"n": f"agent{n}"} for n in range(150)])
    socket = quote(str(next(bed.directory.glob("mongodb-*.sock"))), safe="")
    tls = "tlsCertificateKeyFile=client.pem"
    encrypted = "tlsCertificateKeyFilePassword=sesame&tlsCAFile=server.crt&tlsCertificateFile=client.crt"
    any_name = f"root:root@{host.replace('127.0.0.1', 'localhost')}/?tlsAllowInvalidHostnames=true&{tls}"
    valid = {
        "sha256": f"new:p%40ss/%C3%BC@{host}",
        "sha1": f"old:old@{host}/shop",
        "explicit": f"old:old@{host}/other?authSource=shop&authMechanism=SCRAM-SHA-1",
        "options": f"root:root@{host}?socketTimeoutMS=1&unknown=1&w=1&w=1&compressors=zstd",
        "socket": f"root:root@{socket}",
        "x509": f"{host}/?authMechanism=MONGODB-X509&tlsCAFile=server.crt&{tls}",
        "insecure": f"root:root@{host}/?tlsInsecure=true&{tls}",
        "pkcs8": f"root:root@{host}/?{encrypted}&tlsPrivateKeyFile=pkcs8.key",
        "traditional": f"root:root@{host}/?{encrypted}&tlsPrivateKeyFile=traditional.key",
        "alias": f"{any_name}&tlsCAFile=server.crt",
    }
    bed.exporters(**valid, password=f"root:incorrect@{host}", untrusted=f"{host}/?{tls}", forged=any_name)
    for name in valid:
        bed.expect(name, UP, AUTHENTICATED)
    bed.expect("socket", r'collstats_storageStats_count\{.*"orders".*\} 7', r'pbm_agent_status\{host="agent149".*')
    bed.expect("password", DOWN)
    bed.expect("untrusted", DOWN)
    bed.expect("forged", DOWN)
    wait_for(lambda: all(cause in bed.node.output() for cause in ("Authentication failed", "certificate")), "both causes are logged")
    assert "incorrect" not in bed.node.output()


def test_replica_set(bed):
    (bed.directory / "key").write_text("sharedsecret")
    (bed.directory / "key").chmod(0o600)
    (primary, process), (secondary, _), (arbiter, _) = (bed.server("--replSet=rs", "--keyFile=key") for _ in range(3))
    client = bed.initiate("rs", primary, {"host": secondary, "priority": 0}, {"host": arbiter, "arbiterOnly": True})
    client.admin.command("createUser", "root", pwd="root", roles=["root"])
    bed.exporters(
        discovered=f"root:root@{secondary}",
        listed=f"root:root@{primary},{secondary}/?replicaSet=rs",
        direct=f"root:root@{secondary}/?directConnection=true",
        arbiter=f"root:root@{arbiter}/?directConnection=true",
    )
    state = r'mongod_replset_my_state\{set="rs"\} '
    bed.expect("discovered", UP, state + "1", "mongod_replset_member_replication_lag.*")
    bed.expect("listed", UP, state + "1")
    bed.expect("direct", UP, state + "2", "mongod_replset_oplog_head_timestamp .*")
    bed.expect("arbiter", r'up\{cluster_role="arbiter"\} 1', state + "7", "version_info.*")
    process.send_signal(signal.SIGSTOP)
    bed.expect("listed", UP, state + "2")
    process.send_signal(signal.SIGCONT)
    bed.expect("listed", UP, state + "1")


def test_sharded_cluster(bed):
    config, _ = bed.server("--configsvr", "--replSet=meta")
    bed.initiate("meta", config)
    router, _ = bed.server(f"--configdb=meta/{config}", binary="mongos")
    admin = bed.client(router).admin
    admin.command("transitionFromDedicatedConfigServer")
    admin.command("shardCollection", "shop.orders", key={"n": 1})
    admin.command("split", "shop.orders", middle={"n": 5})
    bed.exporters(router=router)
    bed.expect(
        "router",
        r'up\{cluster_role="mongos"\} 1',
        "mongos_sharding_shards_total 1",
        r'shards_collection_chunks_count\{collection="orders".*\} 2',
    )
