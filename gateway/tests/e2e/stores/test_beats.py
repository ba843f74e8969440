"""Tests the Beats receiver with the pylogbeat client, and a converted Filebeat configuration, with kills."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from pylogbeat import ConnectionException, PyLogBeatClient

from e2e.harness import free_port, run
from e2e.stores.blocks import block, output
from e2e.stores.items import ITEMS, numbers
from e2e.stores.store_bed import KILL_EVERY, REQUEST_ITEMS, StoreBed, wait_for

pytestmark = pytest.mark.needs("openssl")

FILE = block('otelcol.exporter.file "test"', 'path = "out/data.json"', "rotation { max_megabytes = 1 }")
TLS = block("tls", 'cert_file = "cert.pem"', 'key_file = "key.pem"', 'client_ca_file = "cert.pem"')


def events(start, count):
    return [{"message": f"item-logs-{number} é"} for number in range(start, start + count)]


@pytest.fixture
def bed(testbed):
    return BeatsBed(testbed)


class BeatsBed(StoreBed):
    def receiver(self, tls=TLS, limits=""):
        self.create_certificate("shop")
        self.port = free_port()
        arguments = f'endpoint = "127.0.0.1:{self.port}"', 'keepalive_interval = "200ms"', tls, output(["logs"], "exporter.file.test")
        tenancy = block("tenancy", 'from.certificate { field = "common_name" }', limits)
        self.gateway(block('otelcol.receiver.beats "test"', *arguments) + FILE + tenancy)

    def client(self, timeout=30, tls=True):
        key, certificate = str(self.directory / "key.pem"), str(self.directory / "cert.pem")
        return PyLogBeatClient("127.0.0.1", self.port, timeout, ssl_enable=tls, keyfile=key, certfile=certificate, ca_certs=certificate)


def test_client_with_kills(bed):
    bed.receiver()
    acknowledged, deadline = 0, time.monotonic() + 120

    def send_all():
        nonlocal acknowledged
        while acknowledged < ITEMS and time.monotonic() < deadline:
            try:
                with bed.client() as client:
                    while acknowledged < ITEMS:
                        client.send(events(acknowledged, 2))
                        acknowledged += 2
            except (OSError, ConnectionException):
                time.sleep(0.5)

    with ThreadPoolExecutor() as pool:
        sending = pool.submit(send_all)
        for target in range(KILL_EVERY, ITEMS + 1, KILL_EVERY):
            wait_for(lambda target=target: acknowledged >= target or sending.done(), "the client advances", seconds=150, interval=0.001)
            bed.kill_and_restart()
        sending.result()
    bed.expect_all(partial(bed.files, "out/*.json"), "logs")


def test_throttled_client_outlasts_its_timeout(bed):
    bed.receiver(limits='limits { bytes_per_second = "4KiB" }')
    longest = 0.0
    with bed.client(timeout=2) as client:
        for start in range(0, ITEMS, KILL_EVERY):
            began = time.monotonic()
            client.send(events(start, KILL_EVERY))
            longest = max(longest, time.monotonic() - began)
    assert longest > 2
    bed.drain()
    assert numbers("logs", bed.files("out/*.json")) == list(range(ITEMS))
    assert 'tenant="shop"' in bed.page("/metrics")


def test_client_without_a_certificate_is_refused(bed):
    bed.receiver(tls="")
    with pytest.raises((OSError, ConnectionException)), bed.client(tls=False) as client:
        client.send(events(0, 1))
    wait_for(lambda: "no credentials" in bed.node.output(), "the warning")


def test_filebeat_configuration_with_kills(bed):
    bed.receiver()
    source = f"""
        path.data: .
        filebeat.inputs: [paths: [app.txt]]
        output.logstash:
          hosts: ["127.0.0.1:{free_port()}", "127.0.0.1:{bed.port}"]
          ssl: {{certificate_authorities: [cert.pem], certificate: cert.pem, key: key.pem}}
    """
    bed.gateway(run(bed.testbed.corten, "convert", "-f", "filebeat", input=source).stdout)
    for start in range(0, ITEMS, REQUEST_ITEMS):
        with (bed.directory / "app.txt").open("a", encoding="utf-8") as log:
            log.writelines(event["message"] + "\n" for event in events(start, REQUEST_ITEMS))
        time.sleep(0.05)
        if start % KILL_EVERY == 0:
            bed.kill_and_restart()
    bed.expect_all(partial(bed.files, "out/*.json"), "logs")
