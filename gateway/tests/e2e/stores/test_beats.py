"""Tests the Beats receiver with the pylogbeat client, and a converted Filebeat configuration, with kills."""

import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import ITEMS, KILL_EVERY, REQUEST_ITEMS, StoreTest, block, numbers, output
from processes import free_port
from pylogbeat import ConnectionException, PyLogBeatClient

FILE = block('otelcol.exporter.file "test"', 'path = "out/data.json"', "rotation { max_megabytes = 1 }")
TLS = block("tls", 'cert_file = "cert.pem"', 'key_file = "key.pem"', 'client_ca_file = "cert.pem"')


def events(start: int, count: int) -> list[dict[str, str]]:
    return [{"message": f"item-logs-{number} é"} for number in range(start, start + count)]


class BeatsTest(StoreTest):
    def receiver(self, tls: str = TLS, limits: str = "") -> None:
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=shop"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        subprocess.run(f"{request} {extensions}".split(), cwd=self.directory, check=True, capture_output=True)
        self.port = free_port()
        arguments = f'endpoint = "127.0.0.1:{self.port}"', 'keepalive_interval = "200ms"', tls, output(["logs"], "exporter.file.test")
        tenancy = block("tenancy", 'from.certificate { field = "common_name" }', limits)
        self.gateway(block('otelcol.receiver.beats "test"', *arguments) + FILE + tenancy)

    def client(self, timeout: float = 30, tls: bool = True) -> PyLogBeatClient:
        key, certificate = str(self.directory / "key.pem"), str(self.directory / "cert.pem")
        return PyLogBeatClient("127.0.0.1", self.port, timeout, ssl_enable=tls, keyfile=key, certfile=certificate, ca_certs=certificate)

    def test_client_with_kills(self) -> None:
        self.receiver()
        acknowledged, deadline = 0, time.monotonic() + 120

        def send_all() -> None:
            nonlocal acknowledged
            while acknowledged < ITEMS and time.monotonic() < deadline:
                try:
                    with self.client() as client:
                        while acknowledged < ITEMS:
                            client.send(events(acknowledged, 2))
                            acknowledged += 2
                except (OSError, ConnectionException):
                    time.sleep(0.5)

        with ThreadPoolExecutor() as pool:
            sending = pool.submit(send_all)
            for target in range(KILL_EVERY, ITEMS + 1, KILL_EVERY):
                while acknowledged < target and not sending.done():
                    time.sleep(0.001)
                self.kill_and_restart()
            sending.result()
        self.expect_all(partial(self.files, "out/*.json"), "logs")

    def test_throttled_client_outlasts_its_timeout(self) -> None:
        self.receiver(limits='limits { bytes_per_second = "4KiB" }')
        longest = 0.0
        with self.client(timeout=2) as client:
            for start in range(0, ITEMS, KILL_EVERY):
                began = time.monotonic()
                client.send(events(start, KILL_EVERY))
                longest = max(longest, time.monotonic() - began)
        self.assertGreater(longest, 2)
        self.drain()
        self.assertEqual(numbers("logs", self.files("out/*.json")), list(range(ITEMS)))
        self.assertIn('tenant="shop"', self.page("/metrics"))

    def test_client_without_a_certificate_is_refused(self) -> None:
        self.receiver(tls="")
        with self.assertRaises((OSError, ConnectionException)), self.client(tls=False) as client:
            client.send(events(0, 1))
        self.wait_until(lambda: "no credentials" in self.log.read_text(), "the warning")

    def test_filebeat_configuration_with_kills(self) -> None:
        self.receiver()
        source = f"""
            path.data: .
            filebeat.inputs: [paths: [app.txt]]
            output.logstash:
              hosts: ["127.0.0.1:{free_port()}", "127.0.0.1:{self.port}"]
              ssl: {{certificate_authorities: [cert.pem], certificate: cert.pem, key: key.pem}}
        """
        self.gateway(subprocess.check_output([os.environ["CORTEN"], "convert", "-f", "filebeat"], input=source, text=True))
        for start in range(0, ITEMS, REQUEST_ITEMS):
            with (self.directory / "app.txt").open("a", encoding="utf-8") as log:
                log.writelines(event["message"] + "\n" for event in events(start, REQUEST_ITEMS))
            time.sleep(0.05)
            if start % KILL_EVERY == 0:
                self.kill_and_restart()
        self.expect_all(partial(self.files, "out/*.json"), "logs")
