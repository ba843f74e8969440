"""Destroys gateways and kills brokers under load, and checks that all acknowledged data is delivered."""

import json
import sys
import threading
import time

from tier import Tier, request, running_tier, until
from traffic import KINDS, Backend, Client, items_per_request, send

GATEWAYS = ["gateway1", "gateway2", "gateway3"]
DESTINATIONS = ("otelcol.exporter.otlphttp.out", "loki.write.out", "prometheus.remote_write.out", "pyroscope.write.out")
LEDGER = "corten_ledger_items_total"

# The small window leaves most of a backlog unread in Kafka.
SETTINGS = """
window_size = "128KiB"
partition_logs_and_traces = true
topics = {"pyroscope.write.out#main" = "small-messages"}
"""


def configuration(tier: Tier, name: str, settings: str) -> str:
    backend = f"http://{tier.address('backend')}"
    text = f"""
kafka_log {{
    brokers = {json.dumps(tier.brokers)}
    partitions = 6
    session_timeout = "10s"
    {settings}
}}
tenancy {{ }}
otelcol.auth.headers "tenant" {{
    header {{
        key = "X-Scope-OrgID"
        from_context = "X-Scope-OrgID"
    }}
}}
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "{tier.address(f"{name} otlp")}" }}
    output {{
        logs = [otelcol.exporter.otlphttp.out.input]
        metrics = [otelcol.exporter.otlphttp.out.input]
        traces = [otelcol.exporter.otlphttp.out.input]
    }}
}}
otelcol.exporter.otlphttp "out" {{
    client {{
        endpoint = "{backend}"
        auth = otelcol.auth.headers.tenant.handler
        compression = "none"
    }}
    retry_on_failure {{ max_interval = "5s" }}
}}
"""
    for port, receiver, exporter, path, backoff in (
        ("loki", "loki.source.api", "loki.write", "/loki/api/v1/push", 'max_backoff_period = "5s"'),
        ("push", "prometheus.receive_http", "prometheus.remote_write", "/api/v1/write", ""),
        ("pyroscope", "pyroscope.receive_http", "pyroscope.write", "", 'max_backoff_period = "5s"'),
    ):
        text += f"""
{receiver} "in" {{
    http {{
        listen_address = "127.0.0.1"
        listen_port = {tier.port(f"{name} {port}")}
    }}
    forward_to = [{exporter}.out.receiver]
}}
{exporter} "out" {{
    endpoint {{
        name = "main"
        url = "{backend}{path}"
        {backoff}
    }}
}}
"""
    return text


class Scenario:
    def __init__(self, tier: Tier) -> None:
        self.tier, self.backend, self.started = tier, Backend(tier), time.monotonic()
        self.clients = [Client(tier, GATEWAYS, kind) for kind in KINDS]

    def report(self, message: str) -> None:
        print(f"{time.monotonic() - self.started:4.0f} s  {message}", flush=True)

    def start_gateway(self, name: str, settings: str = SETTINGS) -> None:
        self.tier.start_gateway(name, configuration(self.tier, name, settings))

    def replace(self, name: str) -> None:
        self.tier.destroy(name)
        self.start_gateway(name)
        self.report(f"killed {name} and deleted its disk")

    def load(self, requests: int) -> None:
        """Returns when each client has had this many more requests acknowledged. The load continues."""
        goals = {client: client.acknowledged + requests for client in self.clients}
        for client in self.clients:
            client.limit = sys.maxsize
        until("requests are acknowledged", lambda: all(client.acknowledged >= goal for client, goal in goals.items()))

    def total(self, name: str, *labels: str) -> int:
        return int(sum(sum(self.tier.metric(gateway, name, *labels)) for gateway in GATEWAYS))

    def verify(self) -> None:
        """Stops the load, and checks delivery, order, tenants and the ledger."""
        for client in self.clients:
            client.limit = client.acknowledged + 2
        until("the clients finish", lambda: all(client.acknowledged == client.limit for client in self.clients))
        sent = {client.kind: client.acknowledged * items_per_request(client.kind) for client in self.clients}
        try:
            until("all items arrive", lambda: all(self.backend.stored(kind) == sent[kind] for kind in KINDS))
        finally:
            self.report("stored " + ", ".join(f"{self.backend.stored(kind)}/{sent[kind]} {kind}" for kind in KINDS))
        assert not self.backend.errors, self.backend.errors[:10]
        no_lag = [0] * len(DESTINATIONS)
        until("the lag is 0", lambda: self.tier.metric(GATEWAYS[0], "corten_kafka_log_lag_messages") == no_lag)
        until("the queues are empty", lambda: self.total("corten_queue_items") == 0)
        accepted, delivered, dropped, dead = (
            sum(self.total(LEDGER, f'component="{name}', f'outcome="{outcome}"') for name in DESTINATIONS)
            for outcome in ("accepted", "delivered", "dropped", "dead_lettered")
        )
        duplicates = sum(counts.total() - len(counts) for counts in self.backend.arrivals.values())
        self.report(f"ledger: {accepted=} {delivered=} {dropped=} {dead=}; {duplicates} duplicates at the mock backend")
        assert self.total("corten_kafka_log_read_items_total") == accepted == delivered + dropped + dead
        assert self.total("corten_kafka_log_written_items_total") == self.total(LEDGER, '.in"', 'outcome="accepted"')

    def start(self) -> None:
        tier = self.tier
        flags = [f"--web.listen-address={tier.address('prometheus')}", f"--storage.tsdb.path={tier.directory}/tsdb"]
        tier.start("prometheus", "prometheus", "--config.file=/dev/null", "--web.enable-remote-write-receiver", *flags)
        threading.Thread(target=self.backend.serve_forever, daemon=True).start()
        tier.start_kafka(3)
        tier.create_topic("unsafe", "min.insync.replicas=1")
        tier.create_topic("small-messages", "min.insync.replicas=2", "max.message.bytes=200000")
        until("Prometheus is ready", lambda: request(tier.port("prometheus"), "/-/ready")[0] == 200)

    def check_unsafe_topic(self) -> None:
        self.start_gateway("unsafe", SETTINGS.replace("small-messages", "unsafe"))
        port, message = self.tier.port("unsafe"), "min.insync.replicas is 1, but must be at least 2"
        until("the topic is reported", lambda: message in request(port, "/api/v0/web/components/kafka_log")[1])
        assert send(self.tier, "unsafe", "profiles", 1) == 503
        self.tier.processes["unsafe"].terminate()
        assert self.tier.processes["unsafe"].wait(30) == 0
        self.report("a topic with min.insync.replicas = 1 is not used")

    def check_lost_nodes(self) -> None:
        for name in GATEWAYS:
            self.start_gateway(name)
        for client in self.clients:
            client.start()
        self.load(60)
        self.replace("gateway1")
        self.load(40)
        self.backend.is_down = True
        self.report("the backends are down")
        self.load(60)
        self.tier.kill("kafka3")
        self.report("killed a broker")
        for name in GATEWAYS:
            self.load(20)
            self.replace(name)
        until("the lag is reported", lambda: self.total("corten_kafka_log_lag_messages") > 0)
        self.backend.is_down = False
        self.report("the backends are up")
        self.load(40)
        self.replace("gateway2")
        self.verify()

    def check_scaling(self) -> None:
        self.backend.is_down = True
        self.load(20)
        moved = self.total(LEDGER, 'reason="moved"')
        self.start_gateway("extra")
        until("the old owners remove their copies", lambda: self.total(LEDGER, 'reason="moved"') > moved)
        until("the new node reads", lambda: sum(self.tier.metric("extra", "corten_kafka_log_read_items_total")))
        self.tier.processes["extra"].terminate()
        assert self.tier.processes["extra"].wait(60) == 0
        self.backend.is_down = False
        self.report("added and removed a gateway while the backends were down")
        self.verify()

    def check_kafka_outage(self) -> None:
        self.start_gateway("fallback", SETTINGS + 'on_unavailable = "local_wal"')
        client = next(client for client in self.clients if client.kind == "logs")
        number = client.acknowledged
        self.tier.kill("kafka2")
        assert send(self.tier, "gateway1", "logs", number + 1) == 503
        assert send(self.tier, "fallback", "logs", number) == 200
        until("the local WAL delivers", lambda: (0, number) in self.backend.arrivals["logs"])
        self.report("with one broker left, a gateway refuses data unless it may use its WAL")
        self.tier.start_broker("kafka2")

        def writes_to_kafka() -> bool:
            assert send(self.tier, "fallback", "logs", number) == 200
            return sum(self.tier.metric("fallback", "corten_kafka_log_written_items_total")) > 0

        until("the fallback ends", writes_to_kafka)
        self.tier.processes["fallback"].terminate()
        self.load(10)
        self.verify()


def main() -> None:
    with running_tier(*sys.argv[1:]) as tier:
        scenario = Scenario(tier)
        scenario.start()
        scenario.check_unsafe_topic()
        scenario.check_lost_nodes()
        scenario.check_scaling()
        scenario.check_kafka_outage()
        scenario.report("no acknowledged item was lost")


if __name__ == "__main__":
    main()
