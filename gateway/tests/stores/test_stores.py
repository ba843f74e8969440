"""Tests each exporter against its backend, with kills of the gateway."""

import datetime
import gzip
import json
import signal
import subprocess
import sys
import urllib.parse
import urllib.request
from functools import partial

import boto3
from harness import (
    ITEMS,
    RETRY,
    SIGNALS,
    TOOLS,
    StoreTest,
    block,
    call,
    exporter,
    item,
    numbers,
    output,
)
from processes import free_port, get

FILE = block('otelcol.exporter.file "test"', 'path = "out/data.json"', "rotation { max_megabytes = 1 }")
JVM = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1"


class ExporterTest(StoreTest):
    def test_file(self) -> None:
        self.gateway(FILE, output(SIGNALS, "exporter.file.test"))
        self.send_with_kills(*SIGNALS, padding="x" * 1000)
        self.expect_all(partial(self.files, "out/*.json"), *SIGNALS)
        self.assertGreater(len(list(self.directory.glob("out/data-*.json"))), 2)
        for line in self.files("out/*.json").splitlines():
            self.assertIsInstance(json.loads(line), dict)

    def test_splunk_and_influxdb_v2_through_receivers(self) -> None:
        for kind, arguments, signals in (
            ("splunkhec", 'splunk { token = "t" }', ("logs", "metrics")),
            ("influxdb", 'bucket = "b"', ("metrics",)),
        ):
            port = free_port()
            receiver = block(f'otelcol.receiver.{kind} "test"', f'endpoint = "127.0.0.1:{port}"', output(signals, "exporter.file.test"))
            self.gateway(receiver + FILE.replace("out/", f"{kind}/"))
            self.gateway(exporter(kind, f"http://127.0.0.1:{port}", arguments), output(signals, f"exporter.{kind}.test"))
            self.send_with_kills(*signals)
            self.expect_all(partial(self.files, f"{kind}/*.json"), *signals)

    def test_opensearch(self) -> None:
        port, home = free_port(), TOOLS / "opensearch/libexec/opensearch"
        (home / "plugins").mkdir(exist_ok=True)
        settings = {
            "network.host": "127.0.0.1",
            "http.port": port,
            "transport.port": free_port(),
            "discovery.type": "single-node",
            "cluster.routing.allocation.disk.threshold_enabled": "false",
            "path.data": self.directory / "index",
            "path.logs": self.directory / "logs",
        }
        # OpenSearch does not run as root.
        command = "unshare", "--map-user=1000", str(home / "bin/opensearch"), *(f"-E{key}={value}" for key, value in settings.items())
        self.start(port, *command, OPENSEARCH_JAVA_HOME=str(TOOLS / "opensearch/lib/jvm"), OPENSEARCH_JAVA_OPTS=JVM)
        url = f"http://127.0.0.1:{port}"
        self.wait_until(lambda: call("PUT", f"{url}/_index_template/otel", {"index_patterns": ["*.otel-*"], "data_stream": {}}))

        def read(index: str) -> str:
            call("POST", f"{url}/_refresh")
            return get(f"{url}/{index}/_search?size=10000")

        dead_node = f'additional_endpoints = ["http://127.0.0.1:{free_port()}"]'
        config = exporter("opensearch", url, dead_node) + exporter("elasticsearch", url)
        self.gateway(config, output(("logs", "traces"), "exporter.opensearch.test", "exporter.elasticsearch.test"))
        self.send_with_kills("logs", "traces")
        for kind in "logs", "traces":
            self.expect_all(partial(read, f"ss4o_{kind}-default-namespace"), kind)
            self.expect_all(partial(read, f"{kind}-generic.otel-default"), kind)
        self.assertIn("logs-generic.otel-default", get(f"{url}/_data_stream"))

        # Faults of the cluster keep the data queued, and mapping errors affect only their documents.
        mappings = {"properties": {"attributes.size": {"type": "long"}}}
        call("PUT", f"{url}/typed", {"mappings": mappings, "settings": {"index.blocks.write": True}})
        self.gateway(exporter("opensearch", url, 'logs_index = "typed"', 'pipeline = "p"'), output(["logs"], "exporter.opensearch.test"))
        self.send("logs", (item("logs", number, size="1" if number % 4 else "large") for number in range(100)))
        health = partial(self.page, "/api/v0/web/components/otelcol.exporter.opensearch.test")
        self.wait_until(lambda: "pipeline with id" in health(), "the missing pipeline")
        call("PUT", f"{url}/_ingest/pipeline/p", {"processors": []})
        self.wait_until(lambda: "cluster_block_exception" in health(), "the write block")
        call("PUT", f"{url}/typed/_settings", {"index.blocks.write": False})
        self.drain()
        self.assertEqual(numbers("logs", read("typed")), [number for number in range(100) if number % 4])
        self.assertEqual(self.metric("corten_dead_letter_items"), 25)

    def test_zipkin(self) -> None:
        stored = []
        for encoding in "json", "proto":
            port = free_port()
            listen = "--armeria.ports[0].ip=127.0.0.1", f"--armeria.ports[0].port={port}", "--armeria.ports[0].protocols[0]=http"
            server = self.start(port, "java", *JVM.split(), "-jar", str(TOOLS / "zipkin-server-3.5.1-slim.jar"), *listen)
            url = f"http://127.0.0.1:{port}"
            self.gateway(exporter("zipkin", url, f'format = "{encoding}"'), output(["traces"], "exporter.zipkin.test"))
            self.send_with_kills("traces", **{"network.peer.address": "192.0.2.1"})
            read = partial(get, f"{url}/api/v2/trace/{'1' * 32}")
            self.expect_all(read, "traces")
            stored.append(min(json.loads(read()), key=lambda span: span["id"]))
            server.kill()
        self.assertEqual(stored[0], stored[1])
        self.assertEqual(stored[0]["remoteEndpoint"], {"serviceName": "db", "ipv4": "192.0.2.1"})

    def influxdb(self) -> tuple[subprocess.Popen[bytes], str]:
        """Starts InfluxDB, and returns it with an exporter."""
        port = free_port()
        (self.directory / "influxdb.conf").write_text(
            f'reporting-enabled = false\nreporting-disabled = true\nbind-address = "127.0.0.1:{free_port()}"\n[meta]\ndir = "meta"\n'
            f'[data]\ndir = "data"\nwal-dir = "wal"\n[http]\nbind-address = "127.0.0.1:{port}"\nlog-enabled = false\n'
        )
        server = self.start(port, str(TOOLS / "debian/usr/bin/influxd"), "-config", "influxdb.conf")
        self.influx_url = f"http://127.0.0.1:{port}"
        self.query("CREATE DATABASE test")
        return server, exporter("influxdb", self.influx_url, block("v1_compatibility", "enabled = true", 'db = "test"'))

    def query(self, text: str) -> str:
        return call("POST", f"{self.influx_url}/query?db=test&q={urllib.parse.quote(text)}")

    def test_influxdb(self) -> None:
        self.gateway(self.influxdb()[1], output(SIGNALS, "exporter.influxdb.test"))
        self.send_with_kills(*SIGNALS, **{"a b,=": 'c d,="\n\\'})
        self.expect_all(partial(self.query, "SELECT * FROM /.*/"), *SIGNALS)
        self.assertIn(r'"item-logs-0 \"é\"\n\\"', self.query("SELECT body FROM logs LIMIT 1"))
        conflict = {"name": "load", "gauge": {"dataPoints": [{"asInt": "1"}]}}
        self.send("metrics", [item("metrics", ITEMS), conflict, item("metrics", ITEMS + 1)])
        self.drain()
        self.assertEqual(self.metric("corten_dead_letter_items"), 1)
        self.assertEqual(numbers("metrics", self.query("SELECT * FROM load")), list(range(ITEMS + 2)))

    def failover(self, primary: str, *arguments: str) -> None:
        levels = (f"priority_level {{ logs = [otelcol.exporter.{kind}.test.input] }}" for kind in ("influxdb", "file"))
        connector = block('otelcol.connector.failover "test"', 'retry_interval = "2s"', *arguments, *levels)
        self.gateway(primary + FILE + connector, output(["logs"], "connector.failover.test"))

    def test_failover_from_a_frozen_backend(self) -> None:
        server, primary = self.influxdb()
        server.send_signal(signal.SIGSTOP)
        self.failover(primary, 'backlog = "move"', 'failure_timeout = "1s"')
        self.send_with_kills("logs")
        self.expect_all(partial(self.files, "out/*.json"), "logs")
        fresh = iter(range(ITEMS, 2 * ITEMS))

        def uses_primary() -> bool:
            self.send("logs", [item("logs", next(fresh))])
            return self.metric("corten_failover_failed_outputs") == 0

        self.wait_until(lambda: not uses_primary(), "a failover since the last restart")
        self.drain()
        server.send_signal(signal.SIGCONT)
        self.wait_until(uses_primary, "failback")
        self.assertGreaterEqual(numbers("logs", self.query("SELECT body FROM logs"))[-1], ITEMS)

    def test_failover_without_a_queue(self) -> None:
        self.failover(exporter("influxdb", f"http://127.0.0.1:{free_port()}", "sending_queue { enabled = false }"))
        self.send_with_kills("logs")
        self.expect_all(partial(self.files, "out/*.json"), "logs")

    def test_rsyslog(self) -> None:
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        subprocess.run(f"{request} {extensions}".split(), cwd=self.directory, check=True, capture_output=True)
        transports = {
            "udp": ('type="imudp" rcvbufSize="4m"', 'network = "udp"\nprotocol = "rfc3164"'),
            "tcp": ('type="imptcp"', "tls { insecure = true }"),
            "tls": ('type="imtcp"', 'enable_octet_counting = true\ntls { ca_file = "cert.pem" }'),
        }
        rules = [
            f'global(defaultNetstreamDriverCertFile="{self.directory}/cert.pem" defaultNetstreamDriverKeyFile="{self.directory}/key.pem")',
            'module(load="imudp") module(load="imptcp")',
            'module(load="imtcp" streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="anon")',
            r'template(name="fields" type="string" string="%pri% %hostname% %app-name% %msg%\n")',
        ]
        config = ""
        for name, (listener, arguments) in transports.items():
            port = free_port()
            rules.append(f'ruleset(name="{name}") {{ action(type="omfile" file="{self.directory}/{name}.log" template="fields") }}')
            rules.append(f'input({listener} address="127.0.0.1" port="{port}" ruleset="{name}")')
            config += block(f'otelcol.exporter.syslog "{name}"', 'endpoint = "127.0.0.1"', f"port = {port}", arguments, RETRY)
        (self.directory / "rsyslog.conf").write_text("\n".join(rules) + "\n")
        modules = next(TOOLS.glob("debian/usr/lib/*/rsyslog"))
        flags = "-n", "-iNONE", f"-f{self.directory}/rsyslog.conf", f"-M{modules}"
        self.start(port, str(TOOLS / "debian/usr/sbin/rsyslogd"), *flags, LD_LIBRARY_PATH=str(modules.parent))
        self.gateway(config, output(["logs"], *(f"exporter.syslog.{name}" for name in transports)))
        self.send_with_kills("logs", priority="34", hostname="web", appname="shop")
        for name in transports:
            self.expect_all(partial(self.files, f"{name}.log"), "logs")
            for line in self.files(f"{name}.log").splitlines():
                self.assertRegex(line, r'^34 web shop +item-logs-\d+ "é"#012\\$')

    def test_s3_archive_and_replay(self) -> None:
        port = free_port()
        self.start(port, sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}", MOTO_S3_DEFAULT_MAX_KEYS="7")
        url, session = f"http://127.0.0.1:{port}", boto3.Session("setup", "setup", region_name="us-east-1")
        s3, iam = (session.client(name, endpoint_url=url) for name in ("s3", "iam"))
        s3.create_bucket(Bucket="archive")
        iam.create_user(UserName="user")
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
        iam.put_user_policy(UserName="user", PolicyName="s3", PolicyDocument=json.dumps(policy))
        key = iam.create_access_key(UserName="user")["AccessKey"]
        self.environment |= {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}

        def verify_signatures_after(requests: bytes) -> None:
            request = urllib.request.Request(f"{url}/moto-api/reset-auth", requests, {"Content-Type": "text/plain"})
            urllib.request.urlopen(request, timeout=60).close()

        for marshaler, compression in ("otlp_json", "gzip"), ("otlp_proto", "none"):
            start = datetime.datetime.now(datetime.UTC)
            location = f'endpoint = "{url}"', 's3_bucket = "archive"', f's3_prefix = "{marshaler}"'
            uploader = block("s3_uploader", *location, f'compression = "{compression}"', 'storage_class = "STANDARD_IA"')
            batch = block("sending_queue", block("batch", "min_size = 40", "max_size = 40"))
            config = block('otelcol.exporter.awss3 "test"', uploader, f'marshaler {{ type = "{marshaler}" }}', batch, RETRY)
            verify_signatures_after(b"0")
            self.gateway(config, output(SIGNALS, "exporter.awss3.test"))
            self.send_with_kills(*SIGNALS)
            verify_signatures_after(b"inf")
            objects = s3.list_objects_v2(Bucket="archive", Prefix=marshaler, MaxKeys=1000)["Contents"]
            self.assertEqual({entry["StorageClass"] for entry in objects}, {"STANDARD_IA"})
            bodies = b"".join(s3.get_object(Bucket="archive", Key=entry["Key"])["Body"].read() for entry in objects)
            archived = (gzip.decompress(bodies) if compression == "gzip" else bodies).count(b"item-")
            s3.put_object(Bucket="archive", Key=objects[0]["Key"] + ".corrupt.json", Body=b"{")

            times = f'start_time = "{start.isoformat()}"', f'end_time = "{start + datetime.timedelta(minutes=10):%Y-%m-%d %H:%M}"'
            receiver = block('otelcol.receiver.awss3 "test"', *times, block("s3downloader", *location), output(SIGNALS, "exporter.file.test"))
            self.gateway(receiver + FILE.replace("out/", f"{marshaler}/"))
            for _ in range(3):
                self.kill_and_restart()
            self.wait_until(lambda: "objects skipped: 1 " in self.page("/api/v0/web/components/otelcol.receiver.awss3.test"), "the replay")
            self.drain()
            self.expect_all(partial(self.files, f"{marshaler}/*.json"), *SIGNALS)
            self.assertEqual(self.metric('corten_ledger_items_total(?=.*exporter.file.*"accepted")'), archived)
