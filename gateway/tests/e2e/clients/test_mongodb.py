"""Tests prometheus.exporter.mongodb against real servers."""

import re
import signal
import subprocess
from urllib.parse import quote

from processes import ProcessTest, free_port, get
from pymongo import MongoClient

UP = r'up\{cluster_role="mongod"\} 1'
DOWN = r"up\{.*\} 0"
# The uptime is available only after authentication.
AUTHENTICATED = r"ss_uptime\{.*"


class MongoDbTest(ProcessTest):
    def server(self, *flags: str, binary: str = "mongod") -> tuple[str, subprocess.Popen[bytes]]:
        port = free_port()
        if binary == "mongod":
            (self.directory / str(port)).mkdir()
            flags += (f"--dbpath={port}", "--wiredTigerCacheSizeGB=0.25", "--oplogSize=16")
        flags += (f"--port={port}", "--bind_ip=127.0.0.1", f"--unixSocketPrefix={self.directory}", f"--logpath={port}.log")
        return f"127.0.0.1:{port}", self.start(port, binary, *flags)

    def client(self, address: str) -> MongoClient:
        return self.enterContext(MongoClient(f"mongodb://{address}", directConnection=True))

    def initiate(self, name: str, primary: str, *others: dict[str, object]) -> MongoClient:
        client = self.client(primary)
        members = [{"_id": index, **member} for index, member in enumerate([{"host": primary}, *others])]
        client.admin.command("replSetInitiate", {"_id": name, "members": members})
        self.wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        return client

    def exporters(self, **addresses: str) -> None:
        block = 'prometheus.exporter.mongodb "{}" {{ mongodb_uri = "mongodb://{}" }}\n'
        self.url = self.corten("".join(block.format(*item) for item in addresses.items()))

    def expect(self, exporter: str, *patterns: str) -> None:
        """Waits for a scrape in which every pattern matches a line."""

        def matches() -> bool:
            text = get(f"{self.url}/api/v0/component/prometheus.exporter.mongodb.{exporter}/metrics")
            return all(re.search(f"(?m)^mongodb_{pattern}$", text) for pattern in patterns)

        self.wait_until(matches, f"{exporter}: {patterns}")

    def certificates(self) -> None:
        """Creates a self-signed server certificate marked CA:TRUE, and a client certificate without extensions."""
        key = "-newkey rsa:2048 -nodes -keyout"
        for command in (
            f"req -x509 {key} server.key -out server.crt -subj /O=servers/CN=server -addext subjectAltName=IP:127.0.0.1",
            f"req {key} client.key -out client.csr -subj /CN=client",
            "x509 -req -in client.csr -CA server.crt -CAkey server.key -set_serial 2 -out client.crt",
            "pkey -in client.key -aes256 -passout pass:sesame -out pkcs8.key",
            "pkey -in client.key -aes256 -passout pass:sesame -traditional -out traditional.key",
        ):
            subprocess.run(["openssl", *command.split()], cwd=self.directory, check=True, capture_output=True)
        for name in "server", "client":
            parts = [(self.directory / f"{name}.{suffix}").read_text() for suffix in ("crt", "key")]
            (self.directory / f"{name}.pem").write_text("".join(parts))

    def test_authentication_and_uri_forms(self) -> None:
        self.certificates()
        host, _ = self.server("--auth", "--tlsMode=allowTLS", "--tlsCertificateKeyFile=server.pem", "--tlsCAFile=server.crt")
        self.client(host).admin.command("createUser", "root", pwd="root", roles=["root"])
        root = self.client(f"root:root@{host}")
        roles = [{"role": "clusterMonitor", "db": "admin"}]
        root.admin.command("createUser", "new", pwd="p@ss/ü", roles=roles, mechanisms=["SCRAM-SHA-256"])
        root.shop.command("createUser", "old", pwd="old", roles=roles, mechanisms=["SCRAM-SHA-1"])
        root["$external"].command("createUser", "CN=client", roles=roles)
        root.shop.orders.insert_many([{"n": n} for n in range(7)])
        # More documents than fit in the first batch of a cursor.
        root.admin.pbmConfig.insert_one({})
        root.admin.pbmAgents.insert_many([{"n": f"agent{n}"} for n in range(150)])
        socket = quote(str(next(self.directory.glob("mongodb-*.sock"))), safe="")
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
        self.exporters(**valid, password=f"root:incorrect@{host}", untrusted=f"{host}/?{tls}", forged=any_name)
        for name in valid:
            self.expect(name, UP, AUTHENTICATED)
        self.expect("socket", r'collstats_storageStats_count\{.*"orders".*\} 7', r'pbm_agent_status\{host="agent149".*')
        self.expect("password", DOWN)
        self.expect("untrusted", DOWN)
        self.expect("forged", DOWN)
        self.wait_until(lambda: all(cause in self.log.read_text() for cause in ("Authentication failed", "certificate")))
        self.assertNotIn("incorrect", self.log.read_text())

    def test_replica_set(self) -> None:
        (self.directory / "key").write_text("sharedsecret")
        (self.directory / "key").chmod(0o600)
        (primary, process), (secondary, _), (arbiter, _) = (self.server("--replSet=rs", "--keyFile=key") for _ in range(3))
        client = self.initiate("rs", primary, {"host": secondary, "priority": 0}, {"host": arbiter, "arbiterOnly": True})
        client.admin.command("createUser", "root", pwd="root", roles=["root"])
        self.exporters(
            discovered=f"root:root@{secondary}",
            listed=f"root:root@{primary},{secondary}/?replicaSet=rs",
            direct=f"root:root@{secondary}/?directConnection=true",
            arbiter=f"root:root@{arbiter}/?directConnection=true",
        )
        state = r'mongod_replset_my_state\{set="rs"\} '
        self.expect("discovered", UP, state + "1", "mongod_replset_member_replication_lag.*")
        self.expect("listed", UP, state + "1")
        self.expect("direct", UP, state + "2", "mongod_replset_oplog_head_timestamp .*")
        self.expect("arbiter", r'up\{cluster_role="arbiter"\} 1', state + "7", "version_info.*")
        process.send_signal(signal.SIGSTOP)
        self.expect("listed", UP, state + "2")
        process.send_signal(signal.SIGCONT)
        self.expect("listed", UP, state + "1")

    def test_sharded_cluster(self) -> None:
        config, _ = self.server("--configsvr", "--replSet=meta")
        self.initiate("meta", config)
        router, _ = self.server(f"--configdb=meta/{config}", binary="mongos")
        admin = self.client(router).admin
        admin.command("transitionFromDedicatedConfigServer")
        admin.command("shardCollection", "shop.orders", key={"n": 1})
        admin.command("split", "shop.orders", middle={"n": 5})
        self.exporters(router=router)
        self.expect(
            "router",
            r'up\{cluster_role="mongos"\} 1',
            "mongos_sharding_shards_total 1",
            r'shards_collection_chunks_count\{collection="orders".*\} 2',
        )
