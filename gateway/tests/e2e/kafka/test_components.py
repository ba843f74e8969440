"""Tests gateways that read from real Kafka brokers and write to a mock Loki."""

import collections
import http.server
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import ElectionType, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from ports import free_ports as free
from wire import fields, unsnap

LINES = 2000  # of each kind
PARTITIONS = 6
PATIENCE = 90  # seconds
KINDS = ("none", "gzip", "snappy", "lz4", "zstd")
JVM = ("-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")  # for a fast start


class Loki(http.server.BaseHTTPRequestHandler):
    """Accepts push requests and counts the lines that arrive through each pipeline."""

    protocol_version = "HTTP/1.1"
    # A retried request has the same timestamps, so Loki deduplicates it. A record that was read twice has two
    # timestamps.
    lines = collections.defaultdict(set)
    lock = threading.Lock()

    def do_POST(self):
        request = unsnap(self.rfile.read(int(self.headers["Content-Length"])))
        with self.lock:
            for stream in fields(request, 1):
                labels = fields(stream, 1)[0].decode()
                way = next(way for way in ("plain", "safe", "otlp", "faults") if f'way="{way}"' in labels)
                for entry in fields(stream, 2):
                    line = fields(entry, 2)[0].decode()
                    # Lines that pass through OTLP are wrapped in JSON.
                    line = json.loads(line)["body"] if way == "otlp" else line
                    self.lines[way].add((fields(entry, 1)[0], line))
        self.send_response(204)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass

    @classmethod
    def count(cls, way):
        with cls.lock:
            return len({line for _, line in cls.lines[way]})


def until(what, done):
    deadline = time.time() + PATIENCE
    while not done():
        if time.time() > deadline:
            raise SystemExit(f"waited in vain: {what}")
        time.sleep(0.1)


def page(port, path):
    try:
        return urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10).read().decode()
    except OSError:
        return None


class Test:
    def __init__(self, corten, jars, folder):
        self.corten, self.jars, self.folder = corten, jars, folder
        self.log = open(f"{folder}/log", "w")
        self.running = {}
        self.plain, self.safe, self.controller, self.loki, self.plain2, self.safe2, self.otlp, *self.admin = free(10)
        self.client_config = {"bootstrap.servers": f"127.0.0.1:{self.plain}", "log_level": 0}
        self.sent = 0

    def java(self, program, *arguments):
        return ["java", *JVM, "-cp", f"{self.jars}/*", program, *arguments]

    def tool(self, program, *arguments, text=None):
        """Runs one of Kafka's tools to completion."""
        command = self.java(program, "--bootstrap-server", f"127.0.0.1:{self.plain}", *arguments)
        done = subprocess.run(command, input=text, stdout=subprocess.PIPE, stderr=self.log, text=True, timeout=PATIENCE)
        if done.returncode:
            raise SystemExit(f"{program} failed: {done.stdout}")
        return done.stdout

    def start(self, name, command):
        self.running[name] = subprocess.Popen(command, stdout=self.log, stderr=self.log)

    def start_brokers(self):
        folder = self.folder
        openssl = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kafka -addext subjectAltName=IP:127.0.0.1"
        command = ["openssl", *openssl.split(), "-keyout", f"{folder}/key", "-out", f"{folder}/cert"]
        subprocess.run(command, check=True, stderr=self.log)
        with open(f"{folder}/both", "w") as both:
            for part in ("key", "cert"):
                with open(f"{folder}/{part}") as file:
                    both.write(file.read())
        self.start_broker(1, self.plain, self.safe)
        self.start_broker(2, self.plain2, self.safe2)
        for port in (self.safe, self.safe2):
            until("Kafka listens", lambda: socket.socket().connect_ex(("127.0.0.1", port)) == 0)
        # Broker 2, which is frozen later, coordinates all groups and leads the topic "faults".
        spread = [[1], [2]] * (PARTITIONS // 2)
        topics = {"__consumer_offsets": [[2, 1]], "faults": [[2, 1]] * 2, "lines": spread, "otlp_logs": spread}
        admin = AdminClient(self.client_config)
        until("both brokers are registered", lambda: len(admin.list_topics(timeout=PATIENCE).brokers) == 2)
        new = [NewTopic(name, len(replicas), replica_assignment=replicas) for name, replicas in topics.items()]
        for created in admin.create_topics(new).values():
            created.result()

    def start_broker(self, node: int, plain: int, safe: int) -> None:
        folder = self.folder
        controller = f",CONTROLLER://127.0.0.1:{self.controller}" if node == 1 else ""
        settings = f"""
process.roles={"broker,controller" if controller else "broker"}
node.id={node}
controller.quorum.voters=1@127.0.0.1:{self.controller}
listeners=PLAIN://127.0.0.1:{plain},SAFE://127.0.0.1:{safe}{controller}
listener.security.protocol.map=PLAIN:PLAINTEXT,SAFE:SASL_SSL,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAIN
controller.listener.names=CONTROLLER
log.dirs={folder}/kafka{node}
log.cleaner.dedupe.buffer.size=4194304
auto.leader.rebalance.enable=false
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=500
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.safe.scram-sha-512.sasl.jaas.config=\
org.apache.kafka.common.security.scram.ScramLoginModule required;
ssl.keystore.type=PEM
ssl.keystore.location={folder}/both
ssl.truststore.type=PEM
ssl.truststore.location={folder}/cert
listener.name.safe.ssl.client.auth=required
"""
        with open(f"{folder}/{node}.properties", "w") as file:
            file.write(settings)
        arguments = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", f"{folder}/{node}.properties"]
        arguments += ["--add-scram", "SCRAM-SHA-512=[name=reader,password=open sesame]"]
        command = self.java("kafka.tools.StorageTool", *arguments)
        subprocess.run(command, check=True, stdout=self.log, stderr=self.log)
        self.start(f"kafka {node}", self.java("kafka.Kafka", f"{folder}/{node}.properties"))

    def configuration(self):
        return f"""
loki.source.kafka "plain" {{
	brokers    = ["127.0.0.1:{self.plain}"]
	topics     = ["^lin"]
	group_id   = "plain"
	labels     = {{way = "plain"}}
	forward_to = [loki.write.out.receiver]
}}

loki.source.kafka "safe" {{
	brokers    = ["127.0.0.1:{self.safe}"]
	topics     = ["lines"]
	group_id   = "safe"
	assignor   = "sticky"
	labels     = {{way = "safe"}}
	forward_to = [loki.write.out.receiver, otelcol.receiver.loki.in.receiver]

	authentication {{
		type = "sasl"

		sasl_config {{
			mechanism = "SCRAM-SHA-512"
			user      = "reader"
			password  = "open sesame"
			use_tls   = true

			tls_config {{
				ca_file   = "{self.folder}/cert"
				cert_file = "{self.folder}/cert"
				key_file  = "{self.folder}/key"
			}}
		}}
	}}
}}

otelcol.receiver.loki "in" {{
	output {{
		logs = [otelcol.exporter.kafka.through.input]
	}}
}}

otelcol.exporter.kafka "through" {{
	brokers          = ["127.0.0.1:{self.plain}"]
	protocol_version = "2.1.0"

	producer {{
		compression = "zstd"
	}}
}}

otelcol.receiver.kafka "through" {{
	brokers          = ["127.0.0.1:{self.plain}"]
	protocol_version = "2.1.0"
	initial_offset   = "earliest"

	output {{
		logs = [otelcol.exporter.loki.through.input]
	}}
}}

otelcol.exporter.loki "through" {{
	forward_to = [loki.relabel.through.receiver]
}}

loki.relabel "through" {{
	forward_to = [loki.write.out.receiver]

	rule {{
		target_label = "way"
		replacement  = "otlp"
	}}
}}

loki.write "out" {{
	endpoint {{
		url        = "http://127.0.0.1:{self.loki}/loki/api/v1/push"
		batch_wait = "100ms"
	}}
}}

prometheus.exporter.kafka "lag" {{
	kafka_uris = ["127.0.0.1:{self.plain}"]
}}
"""

    def faults_configuration(self) -> str:
        brokers = f'["127.0.0.1:{self.plain2}", "127.0.0.1:{self.plain}"]'
        return f"""
otelcol.receiver.otlp "in" {{
	http {{ endpoint = "127.0.0.1:{self.otlp}" }}
	output {{ logs = [otelcol.exporter.kafka.faults.input] }}
}}

otelcol.exporter.kafka "faults" {{
	brokers          = {brokers}
	protocol_version = "2.1.0"

	logs {{
		topic    = "faults"
		encoding = "raw"
	}}
}}

loki.source.kafka "faults" {{
	brokers    = {brokers}
	topics     = ["faults"]
	labels     = {{way = "faults"}}
	forward_to = [loki.write.out.receiver]
}}

loki.write "out" {{
	endpoint {{ url = "http://127.0.0.1:{self.loki}/loki/api/v1/push" }}
}}

prometheus.exporter.kafka "lag" {{
	kafka_uris                = ["127.0.0.1:{self.plain}"]
	metadata_refresh_interval = "0s"
}}
"""

    def login_configuration(self, name: str, host: str, password: str, tls: list[str]) -> str:
        arguments = "\n".join(tls)
        return f"""
loki.echo "{name}" {{ }}

loki.source.kafka "{name}" {{
	brokers    = ["{host}:{self.safe}"]
	topics     = ["faults"]
	group_id   = "{name}"
	forward_to = [loki.echo.{name}.receiver]

	authentication {{
		type = "sasl"

		sasl_config {{
			mechanism = "SCRAM-SHA-512"
			user      = "reader"
			password  = "{password}"
			use_tls   = true

			tls_config {{
				cert_file = "{self.folder}/cert"
				key_file  = "{self.folder}/key"
				{arguments}
			}}
		}}
	}}
}}
"""

    def wrong_password_configuration(self) -> str:
        """The components that query the brokers, with their default timeouts."""
        files = f'''
ca_file   = "{self.folder}/cert"
cert_file = "{self.folder}/cert"
key_file  = "{self.folder}/key"
'''
        return f"""
prometheus.exporter.kafka "password" {{
	kafka_uris     = ["127.0.0.1:{self.safe}"]
	use_sasl       = true
	sasl_mechanism = "scram-sha512"
	sasl_username  = "reader"
	sasl_password  = "wrong"
	use_tls        = true
	{files}
}}

prometheus.scrape "password" {{
	targets         = prometheus.exporter.kafka.password.targets
	forward_to      = []
	scrape_interval = "10s"
}}

otelcol.receiver.kafkametrics "password" {{
	brokers  = ["127.0.0.1:{self.safe}"]
	scrapers = ["brokers"]

	authentication {{
		sasl {{
			mechanism = "SCRAM-SHA-512"
			username  = "reader"
			password  = "wrong"
		}}
	}}

	tls {{ {files} }}
	output {{ }}
}}
"""

    def start_gateway(self, number):
        admin = self.admin[number]
        command = [self.corten, "run", f"{self.folder}/config.alloy"]
        command += [f"--server.http.listen-addr=127.0.0.1:{admin}", f"--storage.path={self.folder}/data{number}"]
        self.start(f"gateway {number}", command)
        until("the gateway is ready", lambda: page(admin, "/-/ready") is not None)

    def produce(self, start, end):
        """Writes lines of each kind of compression."""
        for kind in KINDS:
            lines = "".join(f"{kind} {number}\n" for number in range(start, end))
            # Java frames Snappy differently than librdkafka does.
            if kind == "snappy" and start > 0:
                arguments = ["--topic", "lines", "--compression-codec", kind]
                self.tool("org.apache.kafka.tools.ConsoleProducer", *arguments, text=lines)
                continue
            producer = Producer({**self.client_config, "compression.codec": kind, "enable.idempotence": True})
            for number, line in enumerate(lines.splitlines()):
                producer.produce("lines", line, partition=number % PARTITIONS)
            assert producer.flush(PATIENCE) == 0

    def metric(self, name, gateway=0, **labels):
        """The sum of the samples of a metric that have these labels."""
        text = page(self.admin[gateway], "/api/v0/component/prometheus.exporter.kafka.lag/metrics") or ""
        rows = [row for row in text.splitlines() if row.startswith(name + "{")]
        rows = [row for row in rows if all(f'{key}="{value}"' in row for key, value in labels.items())]
        return sum(float(row.split()[-1]) for row in rows) if rows else None

    def check(self):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", self.loki), Loki)
        # A killed gateway drops connections in the middle of a request.
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.start_brokers()
        with open(f"{self.folder}/config.alloy", "w") as file:
            file.write(self.configuration())
        total, half = LINES * len(KINDS), LINES // 2

        # Records written before the group exists.
        self.produce(0, half)
        self.start_gateway(0)
        until("some lines are in Loki", lambda: Loki.count("plain") > 0)
        self.running["gateway 0"].send_signal(signal.SIGKILL)
        self.running["gateway 0"].wait()
        self.start_gateway(0)
        # Taking over a partition without a committed offset would read some lines again.
        for group in ("plain", "safe"):
            until(
                f"{group} has committed what was on disk",
                lambda: self.metric("kafka_consumergroup_current_offset", consumergroup=group) == total // 2,
            )
        # A second gateway takes over partitions while lines are being written.
        writer = threading.Thread(target=self.produce, args=(half, LINES))
        writer.start()
        self.start_gateway(1)
        writer.join()
        for way in ("plain", "safe", "otlp"):
            until(f"all lines are in Loki, {way}", lambda: Loki.count(way) >= total)

        expected = {f"{kind} {number}" for kind in KINDS for number in range(LINES)}
        for way in ("plain", "safe", "otlp"):
            lines = collections.Counter(line for _, line in Loki.lines[way])
            assert set(lines) == expected, (way, sorted(expected ^ set(lines))[:5])
            twice = [line for line, count in lines.items() if count > 1]
            assert not twice, (way, len(twice), twice[:5])

        for group in ("plain", "safe"):
            for name, value in (("current_offset", total), ("uncommitted_offsets", 0), ("members", 2)):
                metric = f"kafka_consumergroup_{name}"
                until(f"{metric} of {group} is {value}", lambda: self.metric(metric, consumergroup=group) == value)
        until("the end offsets", lambda: self.metric("kafka_topic_partition_current_offset", topic="lines") == total)
        print(f"{total} lines are in Loki by three ways, each once, through a kill and a change of the group")
        self.stop_gateway(0)
        self.stop_gateway(1)

    def stop_gateway(self, number: int) -> None:
        gateway = self.running[f"gateway {number}"]
        gateway.terminate()
        # Kubernetes kills a pod after 30 seconds.
        assert gateway.wait(30) == 0, gateway.returncode

    def check_logins(self) -> None:
        """Checks the health of consumers with valid and invalid credentials and certificates."""
        folder = Path(self.folder)
        ca, rotated = f'ca_file = "{folder}/cert"', folder / "rotated"
        command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=other -keyout".split()
        subprocess.run([*command, folder / "other", "-out", rotated], check=True, stderr=self.log)
        untrusted, joined = "certificate verify failed", "consuming 2 partitions as corten-"
        logins = {
            "password": ("127.0.0.1", "wrong", [ca], "invalid credentials"),
            "host": ("localhost", "open sesame", [ca], untrusted),
            "server_name": ("localhost", "open sesame", [ca, 'server_name = "127.0.0.1"'], joined),
            "other_name": ("127.0.0.1", "open sesame", [ca, 'server_name = "other.test"'], "other.test"),
            "system": ("127.0.0.1", "open sesame", [], untrusted),
            "insecure": ("localhost", "open sesame", ["insecure_skip_verify = true"], joined),
            "rotated": ("127.0.0.1", "open sesame", [f'ca_file = "{rotated}"'], untrusted),
        }
        blocks = [self.login_configuration(name, *login[:3]) for name, login in logins.items()]
        (folder / "config.alloy").write_text("".join(blocks) + self.wrong_password_configuration())
        self.start_gateway(2)

        def expect(name: str, health: str, component: str = "loki.source.kafka") -> None:
            path = f"/api/v0/web/components/{component}.{name}"
            until(f"{component}.{name} reports {health!r}", lambda: health in (page(self.admin[2], path) or ""))

        for name, login in logins.items():
            expect(name, login[3])
        rotated.write_bytes(b"\xef\xbb\xbf" + (folder / "cert").read_bytes().replace(b"\n", b"\r\n"))
        expect("rotated", joined)
        for component in ("prometheus.scrape", "otelcol.receiver.kafkametrics"):
            expect("password", "invalid credentials", component)
        self.stop_gateway(2)
        print("invalid passwords and certificates are reported, and a new CA file is loaded")

    def send(self) -> None:
        """Sends the next 20 numbers to the exporter."""
        records = [{"body": {"intValue": self.sent + number}} for number in range(20)]
        body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}).encode()
        url, headers = f"http://127.0.0.1:{self.otlp}/v1/logs", {"Content-Type": "application/json"}
        urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=PATIENCE).close()
        self.sent += len(records)

    def send_during(self, what: str, action: Callable[[], object]) -> None:
        """Sends lines before, during and after an action, and checks that each arrives once."""
        self.send()
        with ThreadPoolExecutor() as pool:
            running = pool.submit(action)
            until(what, lambda: self.send() or running.done())
            running.result()
        self.send()
        until(f"all lines are in Loki after {what}", lambda: Loki.count("faults") == self.sent)
        assert len(Loki.lines["faults"]) == self.sent, (what, len(Loki.lines["faults"]), self.sent)
        self.expect_partitions("current_offset", self.sent)
        print(f"{self.sent} lines are in Kafka and in Loki, each once, after {what}")

    def expect_partitions(self, name: str, total: int) -> None:
        metric = f"kafka_topic_partition_{name}"
        until(f"the sum of {metric} is {total}", lambda: self.metric(metric, 2, topic="faults") == total)

    def check_faults(self) -> None:
        Path(self.folder, "config.alloy").write_text(self.faults_configuration())
        self.start_gateway(2)

        def freeze() -> None:
            self.running["kafka 2"].send_signal(signal.SIGSTOP)
            self.expect_partitions("leader_is_preferred", 0)

        def restore_leader() -> None:
            self.running["kafka 2"].send_signal(signal.SIGCONT)
            until("all replicas", lambda: self.metric("kafka_topic_partition_under_replicated_partition", 2) == 0)
            admin = AdminClient(self.client_config)
            admin.elect_leaders(ElectionType.PREFERRED).result()
            self.expect_partitions("leader_is_preferred", 2)

        self.send_during("the start", lambda: self.expect_partitions("in_sync_replica", 4))
        self.send_during("a frozen leader and coordinator", freeze)
        self.send_during("a leader change", restore_leader)
        for node in (1, 2):
            self.running[f"kafka {node}"].send_signal(signal.SIGSTOP)
        self.stop_gateway(2)
        print("the gateway stops while all brokers are frozen")

    def end(self):
        for process in self.running.values():
            if process.poll() is None:
                process.kill()
                process.wait()


def main():
    with tempfile.TemporaryDirectory() as folder:
        test = Test(*sys.argv[1:], folder)
        try:
            test.check()
            test.check_logins()
            test.check_faults()
        except BaseException:
            test.log.flush()
            with open(f"{folder}/log") as file:
                sys.stderr.write("".join(file.readlines()[-60:]))
            raise
        finally:
            test.end()


if __name__ == "__main__":
    os.environ["NO_PROXY"] = "127.0.0.1"
    main()
