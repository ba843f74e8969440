"""Tests gateways that read from a real Kafka broker and write to a mock Loki."""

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

from wire import fields, unsnap

LINES = 2000  # of each kind
PARTITIONS = 6
PATIENCE = 90  # seconds
KINDS = ("none", "gzip", "snappy", "lz4", "zstd")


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
                way = next(way for way in ("plain", "safe", "otlp") if f'way="{way}"' in labels)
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


def free(count):
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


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
        self.plain, self.safe, self.controller, self.loki, *self.admin = free(6)

    def java(self, program, *arguments):
        return ["java", "-Xmx512m", "-cp", f"{self.jars}/*", program, *arguments]

    def tool(self, program, *arguments, text=None):
        """Runs one of Kafka's tools to completion."""
        command = self.java(program, "--bootstrap-server", f"127.0.0.1:{self.plain}", *arguments)
        done = subprocess.run(command, input=text, stdout=subprocess.PIPE, stderr=self.log, text=True, timeout=PATIENCE)
        if done.returncode:
            raise SystemExit(f"{program} failed: {done.stdout}")
        return done.stdout

    def start(self, name, command):
        self.running[name] = subprocess.Popen(command, stdout=self.log, stderr=self.log)

    def start_broker(self):
        folder = self.folder
        openssl = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1"
        command = ["openssl", *openssl.split(), "-keyout", f"{folder}/key", "-out", f"{folder}/cert"]
        subprocess.run(command, check=True, stderr=self.log)
        with open(f"{folder}/both", "w") as both:
            for part in ("key", "cert"):
                with open(f"{folder}/{part}") as file:
                    both.write(file.read())
        settings = f"""
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{self.controller}
listeners=PLAIN://127.0.0.1:{self.plain},SAFE://127.0.0.1:{self.safe},CONTROLLER://127.0.0.1:{self.controller}
listener.security.protocol.map=PLAIN:PLAINTEXT,SAFE:SASL_SSL,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAIN
controller.listener.names=CONTROLLER
log.dirs={folder}/kafka
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
group.initial.rebalance.delay.ms=500
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.safe.scram-sha-512.sasl.jaas.config=\
org.apache.kafka.common.security.scram.ScramLoginModule required;
ssl.keystore.type=PEM
ssl.keystore.location={folder}/both
"""
        with open(f"{folder}/server.properties", "w") as file:
            file.write(settings)
        arguments = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", f"{folder}/server.properties"]
        arguments += ["--add-scram", "SCRAM-SHA-512=[name=reader,password=open sesame]"]
        command = self.java("kafka.tools.StorageTool", *arguments)
        subprocess.run(command, check=True, stdout=self.log, stderr=self.log)
        self.start("kafka", self.java("kafka.Kafka", f"{folder}/server.properties"))
        until("Kafka listens", lambda: socket.socket().connect_ex(("127.0.0.1", self.safe)) == 0)
        for topic in ("lines", "otlp_logs"):
            arguments = ["--create", "--topic", topic, "--partitions", str(PARTITIONS)]
            self.tool("org.apache.kafka.tools.TopicCommand", *arguments)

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
				ca_file = "{self.folder}/cert"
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

    def start_gateway(self, number):
        admin = self.admin[number]
        command = [self.corten, "run", f"{self.folder}/config.alloy"]
        command += [f"--server.http.listen-addr=127.0.0.1:{admin}", f"--storage.path={self.folder}/data{number}"]
        self.start(f"gateway {number}", command)
        until("the gateway is ready", lambda: page(admin, "/-/ready") is not None)

    def produce(self, start, end):
        """Writes lines of each kind with Kafka's own producer."""
        for kind in KINDS:
            lines = "".join(f"{kind} {number}\n" for number in range(start, end))
            arguments = ["--topic", "lines", "--compression-codec", kind, "--batch-size", "50"]
            self.tool("org.apache.kafka.tools.ConsoleProducer", *arguments, text=lines)

    def metric(self, name, **labels):
        """The sum of the samples of a metric that have these labels."""
        text = page(self.admin[0], "/api/v0/component/prometheus.exporter.kafka.lag/metrics") or ""
        rows = [row for row in text.splitlines() if row.startswith(name + "{")]
        rows = [row for row in rows if all(f'{key}="{value}"' in row for key, value in labels.items())]
        return sum(float(row.split()[-1]) for row in rows) if rows else None

    def behind(self, group):
        """Returns a group's lag as Kafka reports it."""
        arguments = ["--describe", "--group", group]
        rows = self.tool("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", *arguments).splitlines()
        lags = [row.split()[5] for row in rows if row.startswith(f"{group} ")]
        return sum(map(int, lags)) if lags and "-" not in lags else None

    def check(self):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", self.loki), Loki)
        # A killed gateway drops connections in the middle of a request.
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.start_broker()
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
            until(f"{group} has committed what was on disk", lambda: self.behind(group) == 0)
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
            until(f"{group} has committed", lambda: self.behind(group) == 0)
            lag = self.metric("kafka_consumergroup_uncommitted_offsets", consumergroup=group)
            assert lag == 0, (group, lag)
        end = self.metric("kafka_topic_partition_current_offset", topic="lines")
        assert end == total, end
        print(f"{total} lines are in Loki by three ways, each once, through a kill and a change of the group")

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
