"""Tests each exporter against its backend, with kills of the gateway."""

import base64
import datetime
import gzip
import hashlib
import json
import re
import signal
import socket
import subprocess
import sys
import urllib.parse
import urllib.request
from email.message import Message
from functools import partial

import boto3
from harness import (
    ITEMS,
    JVM,
    RETRY,
    SIGNALS,
    START,
    TOOLS,
    StoreTest,
    attributes,
    block,
    call,
    exporter,
    item,
    numbers,
    output,
)
from processes import free_port, get

FILE = block('otelcol.exporter.file "test"', 'path = "out/data.json"', "rotation { max_megabytes = 1 }")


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

    def test_grouped_files_rotate_and_survive_a_restart(self) -> None:
        group = block("group_by", "enabled = true", 'resource_attribute = "service.name"')
        self.gateway(FILE.replace("data.json", "*.json").replace("rotation", group + "rotation"), output(["logs"], "exporter.file.test"))
        self.send_with_kills("logs", padding="x" * 1000)
        self.expect_all(partial(self.files, "out/*.json"), "logs")
        self.assertTrue(list(self.directory.glob("out/shop-*.json")))

    def test_jaeger(self) -> None:
        servers = "admin.http", "collector.grpc-server", "collector.http-server", "http-server", "query.grpc-server", "query.http-server"
        ports = {server: free_port() for server in servers}
        flags = [f"--{server}.host-port=127.0.0.1:{port}" for server, port in ports.items()]
        flags += [f"--processor.{name}.server-host-port=127.0.0.1:0" for name in ("jaeger-binary", "jaeger-compact", "zipkin-compact")]
        address = f"127.0.0.1:{ports['collector.grpc-server']}"
        command = str(TOOLS / "jaeger/bin/jaeger-all-in-one"), *flags, f"--reporter.grpc.host-port={address}"
        self.start(ports["query.http-server"], *command, JAEGER_DISABLED="true")
        client = block("client", f'endpoint = "{address}"', "tls { insecure = true }")
        self.gateway(block('otelcol.exporter.jaeger "test"', client, RETRY), output(["traces"], "exporter.jaeger.test"))
        self.send_with_kills("traces")
        read = partial(get, f"http://127.0.0.1:{ports['query.http-server']}/api/traces/{'1' * 32}")
        self.expect_all(read, "traces")
        trace = json.loads(read())["data"][0]
        self.assertEqual(trace["processes"]["p1"]["serviceName"], "shop")
        self.assertEqual(trace["spans"][0]["duration"], 5)
        self.assertIn({"key": "span.kind", "type": "string", "value": "client"}, trace["spans"][0]["tags"])

    def opensearch(self) -> str:
        """Starts OpenSearch and returns its URL."""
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
        return url

    def test_opensearch_fields_and_index_states(self) -> None:
        url = self.opensearch()

        def use(kind: str, index: str, *lines: str) -> None:
            self.gateway(exporter(kind, url, f'logs_index = "{index}"', *lines), output(["logs"], f"exporter.{kind}.test"))

        def read(index: str) -> str:
            call("POST", f"{url}/_refresh")
            return get(f"{url}/{index}/_search")

        with self.subTest("an attribute is the parent of another"):
            use("opensearch", "dots")
            self.assertEqual(self.deliver("logs", [item("logs", 0, **{"code.function": "a", "code.function.name": "b"})]), 0)
        with self.subTest("a conflict between documents"):
            self.assertEqual(self.deliver("logs", [item("logs", 1, source="a"), item("logs", 2, **{"source.address": "b"}), item("logs", 3)]), 1)
        with self.subTest("duplicate keys"):
            use("elasticsearch", "keys")
            self.assertEqual(self.deliver("logs", [item("logs", 0) | {"attributes": attributes({"a": "b"}) * 2}]), 0)
        with self.subTest("the data stream in the none mode"):
            use("elasticsearch", "", 'mapping { mode = "none" }')
            self.deliver("logs", [item("logs", 0, **{"data_stream.dataset": "shop"})])
            self.assertIn('"Attributes.data_stream.type":"logs"', read("logs-shop-default"))
        with self.subTest("a circuit breaker"):
            limit = "network.breaker.inflight_requests.limit"
            call("PUT", f"{url}/_cluster/settings", {"transient": {limit: "1kb"}})
            use("opensearch", "breaker")
            self.send("logs", [item("logs", 0, padding="x" * 2000)])
            self.wait_until(lambda: re.search("429.*Data too large", self.log.read_text()), "the rejection")
            call("PUT", f"{url}/_cluster/settings", {"transient": {limit: None}})
            self.drain()
            self.assertEqual(self.metric("corten_dead_letter_items"), 0)
            self.assertEqual(numbers("logs", read("breaker")), [0])
        with self.subTest("a late record for a closed index"):
            call("PUT", f"{url}/dated-1970")
            call("POST", f"{url}/dated-1970/_close")
            use("opensearch", "dated", 'logs_index_time_format = "yyyy"')
            self.send("logs", [item("logs", 0) | {"timeUnixNano": "1"}])
            self.send("logs", [item("logs", 1)])
            self.wait_until(lambda: numbers("logs", read("dated-2*")) == [1], "the current record")
            call("POST", f"{url}/dated-1970/_open")
            self.drain()
            self.assertEqual(numbers("logs", read("dated-1970")), [0])
        call("PUT", f"{url}/_cluster/settings", {"transient": {"action.auto_create_index": False}})
        call("PUT", f"{url}/old", {"aliases": {"alias": {"is_write_index": False}}})
        for index, error in ("alias", "no write index"), ("missing", "index_not_found"):
            with self.subTest(error):
                use("opensearch", index)
                self.send("logs", [item("logs", 0)])
                self.wait_until(lambda error=error: error in self.log.read_text(), error)
                call("PUT", f"{url}/{index}-new", {"aliases": {index: {"is_write_index": True}}})
                self.drain()
                self.assertEqual(numbers("logs", read(index)), [0])

    def test_opensearch(self) -> None:
        url = self.opensearch()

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

    def test_influxdb_values(self) -> None:
        self.gateway(self.influxdb()[1], output(SIGNALS, "exporter.influxdb.test"))
        with self.subTest("logs in the same second"):
            for first in 0, 50:
                self.deliver("logs", (item("logs", number) | {"timeUnixNano": f"{10**18}"} for number in range(first, first + 50)))
            self.assertEqual(numbers("logs", self.query("SELECT body FROM logs")), list(range(100)))
        with self.subTest("identical lines without a timestamp"):
            self.deliver("logs", [{"body": {"stringValue": "same"}}] * 115)
            self.assertEqual(self.query("SELECT body FROM logs").count("same"), 115)
        with self.subTest("empty and quoted tags, and missing values"):
            missing = {"name": "load", "gauge": {"dataPoints": [{"asDouble": "NaN"}, {"asDouble": "Infinity"}, {}]}}
            self.assertEqual(self.deliver("metrics", [item("metrics", 0, empty=""), missing, item("metrics", 1, args='["java","-Da=b c"]')]), 0)
            self.assertEqual(numbers("metrics", self.query("SELECT * FROM load")), [0, 1])

    def test_syslog_header_and_stalled_server(self) -> None:
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(20)
        arguments = 'endpoint = "127.0.0.1"', f"port = {server.getsockname()[1]}", 'timeout = "2s"', "tls { insecure = true }", RETRY
        self.gateway(block('otelcol.exporter.syslog "test"', *arguments), output(["logs"], "exporter.syslog.test"))

        def read() -> str:
            with server.accept()[0] as connection, connection.makefile() as stream:
                return stream.read()

        elements = [{"key": f"{name}@1", "value": {"kvlistValue": {"values": attributes({name: "]"})}}} for name in "ab"]
        data = {"key": "structured_data", "value": {"kvlistValue": {"values": elements}}}
        self.send("logs", [{"timeUnixNano": "123456789", "body": {"stringValue": "text"}, "attributes": [data]}])
        self.assertEqual(read(), '<165>1 1970-01-01T00:00:00.123456Z - shop - - [a@1 a="\\]"][b@1 b="\\]"] text\n')
        self.send("logs", [item("logs", 0)])
        with server.accept()[0]:
            self.assertEqual(numbers("logs", read()), [0])

    def test_s3_upload_has_the_checksum_for_object_lock(self) -> None:
        matches = []

        def respond(_: str, headers: Message, body: str) -> tuple[int, str]:
            matches.append(headers["Content-MD5"] == base64.b64encode(hashlib.md5(body.encode()).digest()).decode())
            return 200, ""

        self.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
        location = f'endpoint = "{self.serve(respond)}"', 's3_bucket = "archive"'
        config = block('otelcol.exporter.awss3 "test"', block("s3_uploader", *location))
        config += block('otelcol.exporter.s3logs "test"', *location, 'path = "%{uuid_flush}"')
        self.gateway(config, output(["logs"], "exporter.awss3.test", "exporter.s3logs.test"))
        self.deliver("logs", [item("logs", 0)])
        self.assertEqual(matches, [True, True])

    def test_s3_retries_store_one_object(self) -> None:
        port = free_port()
        self.start(port, sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}")
        url = f"http://127.0.0.1:{port}"
        s3 = boto3.Session("test", "test", region_name="us-east-1").client("s3", endpoint_url=url)
        self.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
        for bucket, kind, arguments in (
            ("archive", "awss3", block("s3_uploader", "LOCATION")),
            ("unique", "s3logs", 'LOCATION\npath = "%{uuid_flush}"'),
            ("numbered", "s3logs", 'LOCATION\npath = "%{index}"'),
        ):
            s3.create_bucket(Bucket=bucket)
            location = f'endpoint = "{self.lose_responses(url)}"\ns3_bucket = "{bucket}"'
            config = block(f'otelcol.exporter.{kind} "test"', arguments.replace("LOCATION", location), RETRY)
            self.gateway(config, output(["logs"], f"exporter.{kind}.test"))
            self.deliver("logs", [item("logs", 0)])
            self.assertEqual(s3.list_objects_v2(Bucket=bucket)["KeyCount"], 1, bucket)

    def test_s3_replay_of_a_decompressed_copy_in_a_repeated_hour(self) -> None:
        port = free_port()
        self.start(port, sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}")
        url = f"http://127.0.0.1:{port}"
        s3 = boto3.Session("test", "test", region_name="us-east-1").client("s3", endpoint_url=url)
        s3.create_bucket(Bucket="archive")
        for number, extension in enumerate(("json", "json", "json.gz")):
            body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [item("logs", number)]}]}]})
            s3.put_object(Bucket="archive", Key=f"010{number}/logs_1.{extension}", Body=body)
        self.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
        location = f'endpoint = "{url}"', 's3_bucket = "archive"', 's3_partition_format = "%H%M"', 's3_partition_timezone = "America/New_York"'
        times = 'start_time = "2025-11-02 05:00"', 'end_time = "2025-11-02 06:05"'
        self.gateway(FILE + block('otelcol.receiver.awss3 "test"', *times, block("s3downloader", *location), output(["logs"], "exporter.file.test")))
        self.wait_until(lambda: "replay is complete" in self.log.read_text(), "the replay")
        self.drain()
        self.assertEqual(numbers("logs", self.files("out/*.json")), [0, 1, 2])

        times = 'start_time = "2025-11-02 12:00"', 'end_time = "2025-11-02 12:02"'
        self.gateway(FILE + block('otelcol.receiver.awss3 "test"', *times, block("s3downloader", *location), output(["logs"], "exporter.file.test")))
        health = partial(self.page, "/api/v0/web/components/otelcol.receiver.awss3.test")
        self.wait_until(lambda: "found no objects" in health(), "the empty replay")
        self.assertEqual(json.loads(health())["health"]["state"], "healthy")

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
            start = datetime.datetime.fromtimestamp(START / 1e9, datetime.UTC)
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
