"""Tests each exporter against its backend, with kills of the gateway."""

import base64
import datetime
import gzip
import hashlib
import json
import re
import signal
import socket
from functools import partial
from types import SimpleNamespace

import pytest

from e2e.clients.moto_server import MOTO, Moto
from e2e.harness import free_port, http
from e2e.stores.blocks import RETRY, block, exporter, output
from e2e.stores.items import ITEMS, SIGNALS, START, attributes, item, numbers
from e2e.stores.servers import DEBIAN_SERVERS, JAEGER, JVM, ZIPKIN
from e2e.stores.store_bed import get, wait_for

FILE = block('otelcol.exporter.file "test"', 'path = "out/data.json"', "rotation { max_megabytes = 1 }")


def test_file(bed):
    bed.gateway(FILE, output(SIGNALS, "exporter.file.test"))
    bed.send_with_kills(*SIGNALS, padding="x" * 1000)
    bed.expect_all(partial(bed.files, "out/*.json"), *SIGNALS)
    assert len(list(bed.directory.glob("out/data-*.json"))) > 2
    for line in bed.files("out/*.json").splitlines():
        assert isinstance(json.loads(line), dict)


def test_splunk_and_influxdb_v2_through_receivers(bed):
    for kind, arguments, signals in (
        ("splunkhec", 'splunk { token = "t" }', ("logs", "metrics")),
        ("influxdb", 'bucket = "b"', ("metrics",)),
    ):
        port = free_port()
        receiver = block(f'otelcol.receiver.{kind} "test"', f'endpoint = "127.0.0.1:{port}"', output(signals, "exporter.file.test"))
        bed.gateway(receiver + FILE.replace("out/", f"{kind}/"))
        bed.gateway(exporter(kind, f"http://127.0.0.1:{port}", arguments), output(signals, f"exporter.{kind}.test"))
        bed.send_with_kills(*signals)
        bed.expect_all(partial(bed.files, f"{kind}/*.json"), *signals)


def test_grouped_files_rotate_and_survive_a_restart(bed):
    group = block("group_by", "enabled = true", 'resource_attribute = "service.name"')
    bed.gateway(FILE.replace("data.json", "*.json").replace("rotation", group + "rotation"), output(["logs"], "exporter.file.test"))
    bed.send_with_kills("logs", padding="x" * 1000)
    bed.expect_all(partial(bed.files, "out/*.json"), "logs")
    assert list(bed.directory.glob("out/shop-*.json"))


@pytest.mark.needs(JAEGER)
def test_jaeger(bed):
    servers = "admin.http", "collector.grpc-server", "collector.http-server", "http-server", "query.grpc-server", "query.http-server"
    ports = {server: free_port() for server in servers}
    flags = [f"--{server}.host-port=127.0.0.1:{port}" for server, port in ports.items()]
    flags += [f"--processor.{name}.server-host-port=127.0.0.1:0" for name in ("jaeger-binary", "jaeger-compact", "zipkin-compact")]
    address = f"127.0.0.1:{ports['collector.grpc-server']}"
    command = JAEGER.path / "bin/jaeger-all-in-one", *flags, f"--reporter.grpc.host-port={address}"
    bed.start(ports["query.http-server"], *command, JAEGER_DISABLED="true")
    client = block("client", f'endpoint = "{address}"', "tls { insecure = true }")
    bed.gateway(block('otelcol.exporter.jaeger "test"', client, RETRY), output(["traces"], "exporter.jaeger.test"))
    bed.send_with_kills("traces")
    read = partial(get, f"http://127.0.0.1:{ports['query.http-server']}/api/traces/{'1' * 32}")
    bed.expect_all(read, "traces")
    trace = json.loads(read())["data"][0]
    assert trace["processes"]["p1"]["serviceName"] == "shop"
    assert trace["spans"][0]["duration"] == 5
    assert {"key": "span.kind", "type": "string", "value": "client"} in trace["spans"][0]["tags"]


@pytest.mark.needs(ZIPKIN)
def test_zipkin(bed):
    stored = []
    for encoding in "json", "proto":
        port = free_port()
        listen = "--armeria.ports[0].ip=127.0.0.1", f"--armeria.ports[0].port={port}", "--armeria.ports[0].protocols[0]=http"
        server = bed.start(port, "java", *JVM.split(), "-jar", *ZIPKIN.path.glob("*.jar"), *listen)
        url = f"http://127.0.0.1:{port}"
        bed.gateway(exporter("zipkin", url, f'format = "{encoding}"'), output(["traces"], "exporter.zipkin.test"))
        bed.send_with_kills("traces", **{"network.peer.address": "192.0.2.1"})
        read = partial(get, f"{url}/api/v2/trace/{'1' * 32}")
        bed.expect_all(read, "traces")
        stored.append(min(json.loads(read()), key=lambda span: span["id"]))
        server.kill()
    assert stored[0] == stored[1]
    assert stored[0]["remoteEndpoint"] == {"serviceName": "db", "ipv4": "192.0.2.1"}


@pytest.fixture
def influxdb(bed):
    port = free_port()
    (bed.directory / "influxdb.conf").write_text(
        f'reporting-enabled = false\nreporting-disabled = true\nbind-address = "127.0.0.1:{free_port()}"\n[meta]\ndir = "meta"\n'
        f'[data]\ndir = "data"\nwal-dir = "wal"\n[http]\nbind-address = "127.0.0.1:{port}"\nlog-enabled = false\n'
    )
    server = bed.start(port, DEBIAN_SERVERS.path / "usr/bin/influxd", "-config", "influxdb.conf")
    url = f"http://127.0.0.1:{port}"

    def query(text):
        return http(f"{url}/query", method="POST", params={"db": "test", "q": text}, timeout=60).content.decode()

    query("CREATE DATABASE test")
    config = exporter("influxdb", url, block("v1_compatibility", "enabled = true", 'db = "test"'))
    return SimpleNamespace(server=server, exporter=config, query=query)


@pytest.mark.needs(DEBIAN_SERVERS)
def test_influxdb(bed, influxdb):
    bed.gateway(influxdb.exporter, output(SIGNALS, "exporter.influxdb.test"))
    bed.send_with_kills(*SIGNALS, **{"a b,=": 'c d,="\n\\'})
    bed.expect_all(partial(influxdb.query, "SELECT * FROM /.*/"), *SIGNALS)
    assert r'"item-logs-0 \"é\"\n\\"' in influxdb.query("SELECT body FROM logs LIMIT 1")
    conflict = {"name": "load", "gauge": {"dataPoints": [{"asInt": "1"}]}}
    bed.send("metrics", [item("metrics", ITEMS), conflict, item("metrics", ITEMS + 1)])
    bed.drain()
    assert bed.node.metric("corten_dead_letter_items") == 1
    assert numbers("metrics", influxdb.query("SELECT * FROM load")) == list(range(ITEMS + 2))


@pytest.mark.needs(DEBIAN_SERVERS)
def test_influxdb_logs_in_the_same_second(bed, influxdb):
    bed.gateway(influxdb.exporter, output(SIGNALS, "exporter.influxdb.test"))
    for first in 0, 50:
        bed.deliver("logs", (item("logs", number) | {"timeUnixNano": f"{10**18}"} for number in range(first, first + 50)))
    assert numbers("logs", influxdb.query("SELECT body FROM logs")) == list(range(100))


@pytest.mark.needs(DEBIAN_SERVERS)
def test_influxdb_identical_lines_without_a_timestamp(bed, influxdb):
    bed.gateway(influxdb.exporter, output(SIGNALS, "exporter.influxdb.test"))
    bed.deliver("logs", [{"body": {"stringValue": "same"}}] * 115)
    assert influxdb.query("SELECT body FROM logs").count("same") == 115


@pytest.mark.needs(DEBIAN_SERVERS)
def test_influxdb_empty_and_quoted_tags_and_missing_values(bed, influxdb):
    bed.gateway(influxdb.exporter, output(SIGNALS, "exporter.influxdb.test"))
    missing = {"name": "load", "gauge": {"dataPoints": [{"asDouble": "NaN"}, {"asDouble": "Infinity"}, {}]}}
    assert bed.deliver("metrics", [item("metrics", 0, empty=""), missing, item("metrics", 1, args='["java","-Da=b c"]')]) == 0
    assert numbers("metrics", influxdb.query("SELECT * FROM load")) == [0, 1]


def test_syslog_header_and_stalled_server(bed):
    server = bed.testbed.enter_context(socket.create_server(("127.0.0.1", 0)))
    server.settimeout(20)
    arguments = 'endpoint = "127.0.0.1"', f"port = {server.getsockname()[1]}", 'timeout = "2s"', "tls { insecure = true }", RETRY
    bed.gateway(block('otelcol.exporter.syslog "test"', *arguments), output(["logs"], "exporter.syslog.test"))

    def read():
        with server.accept()[0] as connection, connection.makefile() as stream:
            return stream.read()

    elements = [{"key": f"{name}@1", "value": {"kvlistValue": {"values": attributes({name: "]"})}}} for name in "ab"]
    data = {"key": "structured_data", "value": {"kvlistValue": {"values": elements}}}
    bed.send("logs", [{"timeUnixNano": "123456789", "body": {"stringValue": "text"}, "attributes": [data]}])
    assert read() == '<165>1 1970-01-01T00:00:00.123456Z - shop - - [a@1 a="\\]"][b@1 b="\\]"] text\n'
    bed.send("logs", [item("logs", 0)])
    with server.accept()[0]:
        assert numbers("logs", read()) == [0]


def test_s3_upload_has_the_checksum_for_object_lock(bed):
    matches = []

    def respond(request, body):
        matches.append(request.headers["Content-MD5"] == base64.b64encode(hashlib.md5(body.encode()).digest()).decode())
        return 200, ""

    bed.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    location = f'endpoint = "{bed.serve(respond)}"', 's3_bucket = "archive"'
    config = block('otelcol.exporter.awss3 "test"', block("s3_uploader", *location))
    config += block('otelcol.exporter.s3logs "test"', *location, 'path = "%{uuid_flush}"')
    bed.gateway(config, output(["logs"], "exporter.awss3.test", "exporter.s3logs.test"))
    bed.deliver("logs", [item("logs", 0)])
    assert matches == [True, True]


@pytest.mark.needs(MOTO)
def test_s3_retries_store_one_object(bed):
    moto = Moto(bed.testbed)
    url, s3 = moto.url, moto.client("s3")
    bed.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    for bucket, kind, arguments in (
        ("archive", "awss3", block("s3_uploader", "LOCATION")),
        ("unique", "s3logs", 'LOCATION\npath = "%{uuid_flush}"'),
        ("numbered", "s3logs", 'LOCATION\npath = "%{index}"'),
    ):
        s3.create_bucket(Bucket=bucket)
        location = f'endpoint = "{bed.lose_responses(url)}"\ns3_bucket = "{bucket}"'
        config = block(f'otelcol.exporter.{kind} "test"', arguments.replace("LOCATION", location), RETRY)
        bed.gateway(config, output(["logs"], f"exporter.{kind}.test"))
        bed.deliver("logs", [item("logs", 0)])
        assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1, bucket


@pytest.mark.needs(MOTO)
def test_s3_replay_of_a_decompressed_copy_in_a_repeated_hour(bed):
    moto = Moto(bed.testbed)
    url, s3 = moto.url, moto.client("s3")
    s3.create_bucket(Bucket="archive")
    for number, extension in enumerate(("json", "json", "json.gz")):
        body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [item("logs", number)]}]}]})
        s3.put_object(Bucket="archive", Key=f"010{number}/logs_1.{extension}", Body=body)
    bed.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    location = f'endpoint = "{url}"', 's3_bucket = "archive"', 's3_partition_format = "%H%M"', 's3_partition_timezone = "America/New_York"'
    times = 'start_time = "2025-11-02 05:00"', 'end_time = "2025-11-02 06:05"'
    bed.gateway(FILE + block('otelcol.receiver.awss3 "test"', *times, block("s3downloader", *location), output(["logs"], "exporter.file.test")))
    wait_for(lambda: "replay is complete" in bed.node.output(), "the replay")
    bed.drain()
    assert numbers("logs", bed.files("out/*.json")) == [0, 1, 2]

    times = 'start_time = "2025-11-02 12:00"', 'end_time = "2025-11-02 12:02"'
    bed.gateway(FILE + block('otelcol.receiver.awss3 "test"', *times, block("s3downloader", *location), output(["logs"], "exporter.file.test")))
    health = partial(bed.page, "/api/v0/web/components/otelcol.receiver.awss3.test")
    wait_for(lambda: "found no objects" in health(), "the empty replay")
    assert json.loads(health())["health"]["state"] == "healthy"


def failover(bed, primary, *arguments):
    levels = (f"priority_level {{ logs = [otelcol.exporter.{kind}.test.input] }}" for kind in ("influxdb", "file"))
    connector = block('otelcol.connector.failover "test"', 'retry_interval = "2s"', *arguments, *levels)
    bed.gateway(primary + FILE + connector, output(["logs"], "connector.failover.test"))


@pytest.mark.needs(DEBIAN_SERVERS)
def test_failover_from_a_frozen_backend(bed, influxdb):
    server, primary = influxdb.server, influxdb.exporter
    server.send_signal(signal.SIGSTOP)
    failover(bed, primary, 'backlog = "move"', 'failure_timeout = "1s"')
    bed.send_with_kills("logs")
    bed.expect_all(partial(bed.files, "out/*.json"), "logs")
    fresh = iter(range(ITEMS, 2 * ITEMS))

    def uses_primary():
        bed.send("logs", [item("logs", next(fresh))])
        return bed.node.metric("corten_failover_failed_outputs") == 0

    wait_for(lambda: not uses_primary(), "a failover since the last restart")
    bed.drain()
    server.send_signal(signal.SIGCONT)
    wait_for(uses_primary, "failback")
    assert numbers("logs", influxdb.query("SELECT body FROM logs"))[-1] >= ITEMS


def test_failover_without_a_queue(bed):
    failover(bed, exporter("influxdb", f"http://127.0.0.1:{free_port()}", "sending_queue { enabled = false }"))
    bed.send_with_kills("logs")
    bed.expect_all(partial(bed.files, "out/*.json"), "logs")


@pytest.mark.needs("openssl", DEBIAN_SERVERS)
def test_rsyslog(bed):
    bed.create_certificate("localhost")
    transports = {
        "udp": ('type="imudp" rcvbufSize="4m"', 'network = "udp"\nprotocol = "rfc3164"'),
        "tcp": ('type="imptcp"', "tls { insecure = true }"),
        "tls": ('type="imtcp"', 'enable_octet_counting = true\ntls { ca_file = "cert.pem" }'),
    }
    rules = [
        f'global(defaultNetstreamDriverCertFile="{bed.directory}/cert.pem" defaultNetstreamDriverKeyFile="{bed.directory}/key.pem")',
        'module(load="imudp") module(load="imptcp")',
        'module(load="imtcp" streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="anon")',
        r'template(name="fields" type="string" string="%pri% %hostname% %app-name% %msg%\n")',
    ]
    config = ""
    for name, (listener, arguments) in transports.items():
        port = free_port()
        rules.append(f'ruleset(name="{name}") {{ action(type="omfile" file="{bed.directory}/{name}.log" template="fields") }}')
        rules.append(f'input({listener} address="127.0.0.1" port="{port}" ruleset="{name}")')
        config += block(f'otelcol.exporter.syslog "{name}"', 'endpoint = "127.0.0.1"', f"port = {port}", arguments, RETRY)
    (bed.directory / "rsyslog.conf").write_text("\n".join(rules) + "\n")
    modules = next(DEBIAN_SERVERS.path.glob("usr/lib/*/rsyslog"))
    flags = "-n", "-iNONE", f"-f{bed.directory}/rsyslog.conf", f"-M{modules}"
    bed.start(port, DEBIAN_SERVERS.path / "usr/sbin/rsyslogd", *flags, LD_LIBRARY_PATH=str(modules.parent))
    bed.gateway(config, output(["logs"], *(f"exporter.syslog.{name}" for name in transports)))
    bed.send_with_kills("logs", priority="34", hostname="web", appname="shop")
    for name in transports:
        bed.expect_all(partial(bed.files, f"{name}.log"), "logs")
        for line in bed.files(f"{name}.log").splitlines():
            assert re.search(r'^34 web shop +item-logs-\d+ "é"#012\\$', line)


@pytest.mark.needs(MOTO)
def test_s3_archive_and_replay(bed):
    moto = Moto(bed.testbed, MOTO_S3_DEFAULT_MAX_KEYS="7")
    url, s3 = moto.url, moto.client("s3")
    s3.create_bucket(Bucket="archive")
    bed.environment |= moto.create_user("s3:*")

    for marshaler, compression in ("otlp_json", "gzip"), ("otlp_proto", "none"):
        start = datetime.datetime.fromtimestamp(START / 1e9, datetime.UTC)
        location = f'endpoint = "{url}"', 's3_bucket = "archive"', f's3_prefix = "{marshaler}"'
        uploader = block("s3_uploader", *location, f'compression = "{compression}"', 'storage_class = "STANDARD_IA"')
        batch = block("sending_queue", block("batch", "min_size = 40", "max_size = 40"))
        config = block('otelcol.exporter.awss3 "test"', uploader, f'marshaler {{ type = "{marshaler}" }}', batch, RETRY)
        moto.verify_signatures_after("0")
        bed.gateway(config, output(SIGNALS, "exporter.awss3.test"))
        bed.send_with_kills(*SIGNALS)
        moto.verify_signatures_after("inf")
        objects = s3.list_objects_v2(Bucket="archive", Prefix=marshaler, MaxKeys=1000)["Contents"]
        assert {entry["StorageClass"] for entry in objects} == {"STANDARD_IA"}
        bodies = b"".join(s3.get_object(Bucket="archive", Key=entry["Key"])["Body"].read() for entry in objects)
        archived = (gzip.decompress(bodies) if compression == "gzip" else bodies).count(b"item-")
        s3.put_object(Bucket="archive", Key=objects[0]["Key"] + ".corrupt.json", Body=b"{")

        times = f'start_time = "{start.isoformat()}"', f'end_time = "{start + datetime.timedelta(minutes=10):%Y-%m-%d %H:%M}"'
        receiver = block('otelcol.receiver.awss3 "test"', *times, block("s3downloader", *location), output(SIGNALS, "exporter.file.test"))
        bed.gateway(receiver + FILE.replace("out/", f"{marshaler}/"))
        for _ in range(3):
            bed.kill_and_restart()
        wait_for(lambda: "objects skipped: 1 " in bed.page("/api/v0/web/components/otelcol.receiver.awss3.test"), "the replay")
        bed.drain()
        bed.expect_all(partial(bed.files, f"{marshaler}/*.json"), *SIGNALS)
        assert bed.accepted_by_file_exporter() == archived
