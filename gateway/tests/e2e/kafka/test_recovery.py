"""Checks that kafka_log recovers from operational faults, on one broker with mutual TLS and SCRAM.

Arguments after the first two select steps by name.
"""

import subprocess
import sys
import threading
import time

from lost_node import configuration
from tier import TIMEOUT, Tier, request, running_tier, until
from traffic import KINDS, Backend, items_per_request, send, tenant

# Samples would need a Prometheus server.
SENT_KINDS = [kind for kind in KINDS if kind != "series"]
TOPIC = "corten.otelcol.exporter.otlphttp.out"


class Scenario:
    def __init__(self, tier: Tier) -> None:
        self.tier, self.backend, self.sent = tier, Backend(tier), 0
        threading.Thread(target=self.backend.serve_forever, daemon=True).start()
        self.key, self.cert, both = (tier.directory / name for name in ("key", "cert", "both"))
        openssl = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kafka -addext subjectAltName=IP:127.0.0.1"
        subprocess.run([*openssl.split(), "-keyout", self.key, "-out", self.cert], check=True, capture_output=True)
        both.write_text(self.key.read_text() + self.cert.read_text())
        self.broker_settings = f"""
listeners=PLAINTEXT://{tier.address("kafka1")},SASL_SSL://{tier.address("secure")},CONTROLLER://{tier.address("controller")}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl_ssl.ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location={both}
ssl.truststore.type=PEM
ssl.truststore.location={self.cert}
"""
        self.start_kafka()
        self.start_gateway("main")

    def start_kafka(self) -> None:
        self.tier.start_kafka(1, self.broker_settings, "--add-scram=SCRAM-SHA-512=[name=corten,password=secret]")
        self.tier.brokers = [self.tier.address("secure")]

    def start_gateway(self, name: str, *flags: str, password: str = "secret", trusts_ca: bool = True) -> None:
        settings = f"""
replication_factor = 1
min_insync_replicas = 1
window_size = "8KiB"
tls {{
    ca_file = "{self.cert if trusts_ca else ""}"
    cert_file = "{self.cert}"
    key_file = "{self.key}"
}}
authentication {{
    sasl {{
        mechanism = "SCRAM-SHA-512"
        username = "corten"
        password = "{password}"
    }}
}}
"""
        self.tier.start_gateway(name, configuration(self.tier, name, settings), *flags)

    def stop_gateway(self, name: str) -> None:
        """Shuts a gateway down and deletes its data."""
        self.tier.processes[name].terminate()
        assert self.tier.processes[name].wait(60) == 0
        self.tier.destroy(name)

    def kafka_tool(self, name: str, *options: str, text: bytes = b"") -> None:
        server = f"--bootstrap-server={self.tier.address('kafka1')}"
        self.tier.tool(f"org.apache.kafka.tools.{name}", server, f"--topic={TOPIC}", *options, text=text)

    def send(self, requests: int) -> None:
        for _ in range(requests):
            for kind in SENT_KINDS:
                until(f"{kind} are accepted", lambda kind=kind: send(self.tier, "main", kind, self.sent) // 100 == 2)
            self.sent += 1

    def until_delivered(self) -> None:
        for kind in SENT_KINDS:
            if tenant(kind) not in self.backend.blocked_tenants:
                expected = self.sent * items_per_request(kind)
                until(f"all {kind} arrive", lambda kind=kind, expected=expected: self.backend.stored(kind) == expected)
        assert not self.backend.errors, self.backend.errors[:5]

    def duplicates(self) -> int:
        with self.backend.lock:
            return sum(arrivals.total() - len(arrivals) for arrivals in self.backend.arrivals.values())

    def blocked_tenant(self) -> None:
        self.backend.blocked_tenants = {tenant("metrics"), tenant("profiles")}
        before = self.duplicates()
        self.send(60)
        self.until_delivered()
        self.stop_gateway("main")
        self.start_gateway("main")
        self.send(10)
        self.until_delivered()
        self.backend.blocked_tenants = set()
        self.until_delivered()
        assert self.duplicates() == before

    def decommission(self) -> None:
        self.stop_gateway("main")
        key = self.tier.directory / "cluster-key"
        key.write_bytes(subprocess.check_output([self.tier.corten, "cluster", "key"]))
        for name in ("main", "leaving"):
            self.start_gateway(
                name,
                "--cluster.enabled",
                f"--cluster.node-name={name}",
                f"--cluster.key-file={key}",
                f"--cluster.listen-addr={self.tier.address(name)}",
                f"--cluster.advertise-address={self.tier.address(name)}",
                f"--cluster.peer-listen-addr={self.tier.address(name + ' peers')}",
                f"--cluster.join-addresses={self.tier.address('main')}",
            )
        self.backend.is_down = True

        def has_copies() -> bool:
            self.send(2)
            return sum(self.tier.metric("leaving", "corten_kafka_log_read_items_total", TOPIC)) > 0

        until("the second node holds copies", has_copies)
        self.send(20)
        command = [self.tier.corten, "cluster", "decommission", f"--server=http://{self.tier.address('leaving')}"]
        subprocess.run(command, check=True, timeout=TIMEOUT)
        self.tier.destroy("leaving")
        lag = ("main", "corten_kafka_log_lag_messages", TOPIC)
        until("the backlog shows as lag", lambda: sum(self.tier.metric(*lag)) > 0)
        self.backend.is_down = False
        until("the lag is 0", lambda: self.tier.metric(*lag) == [0])

    def invalid_credentials(self) -> None:
        for password, trusts_ca, error in (("outdated", True, "uthentication"), ("secret", False, "certificate")):
            self.start_gateway("invalid", password=password, trusts_ca=trusts_ca)
            assert send(self.tier, "invalid", "logs", 0) == 503
            health = (self.tier.port("invalid"), "/api/v0/web/components/kafka_log")
            until("the block is unhealthy", lambda health=health: "unhealthy" in request(*health)[1])
            until("the cause is logged", lambda error=error: error in self.tier.log("invalid"))
            self.stop_gateway("invalid")

    def foreign_messages(self) -> None:
        self.kafka_tool("ConsoleProducer", text=b"not an envelope\n" * 100)
        until("they are counted", lambda: sum(self.tier.metric("main", "corten_kafka_log_invalid_messages_total")) == 100)

    def broker_restart(self) -> None:
        self.backend.is_down = True
        self.send(20)
        self.tier.kill("kafka1")
        self.backend.is_down = False
        self.tier.start_broker("kafka1")

    def deleted_topic(self) -> None:
        self.kafka_tool("TopicCommand", "--delete")
        # The new topic grows past the offsets of the old one.
        self.send(self.sent + 10)

    def replaced_broker(self) -> None:
        self.tier.destroy("kafka1")
        self.start_kafka()


STEPS = (
    "deleted_topic",
    "replaced_broker",
    "blocked_tenant",
    "foreign_messages",
    "broker_restart",
    "invalid_credentials",
    "decommission",
)

if __name__ == "__main__":
    with running_tier(*sys.argv[1:3]) as running:
        scenario = Scenario(running)
        scenario.send(5)
        scenario.until_delivered()
        for step in sys.argv[3:] or STEPS:
            started = time.monotonic()
            getattr(scenario, step)()
            scenario.send(5)
            scenario.until_delivered()
            print(f"{step}: {time.monotonic() - started:.0f} s, {scenario.duplicates()} duplicates so far", flush=True)
