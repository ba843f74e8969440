"""Tests converted Fluentd configurations, from the `http` input to each output, with kills."""

import gzip
import os
import subprocess
import sys
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import boto3
from harness import (
    ITEMS,
    KILL_EVERY,
    REQUEST_ITEMS,
    StoreTest,
    block,
    call,
    numbers,
    output,
)
from processes import free_port

DAILY = "<buffer tag,time>;timekey_use_utc true;flush_interval 0.1;</buffer>"
FILE = f"@type file;path out/${{tag}};compress gzip;symlink_path out/current;{DAILY}"


class FluentdTest(StoreTest):
    def converted(self, source: str, output: str) -> int:
        """Starts a gateway, and returns the port of its input. Semicolons separate the output's lines."""
        port = free_port()
        text = f"<source>;@type {source};bind 127.0.0.1;port {port};</source>;<match **>;{output};</match>"
        command = [os.environ["CORTEN"], "convert", "-f", "fluentd"]
        self.gateway(subprocess.run(command, input=text.replace(";", "\n"), text=True, capture_output=True, check=True).stdout)
        return port

    def post_with_kills(self, output: str) -> None:
        url = f"http://127.0.0.1:{self.converted('http', output)}/app/web?time=1234567890"
        for end in range(REQUEST_ITEMS, ITEMS + 1, REQUEST_ITEMS):
            call("POST", url, [{"message": f"item-logs-{number}"} for number in range(end - REQUEST_ITEMS, end)])
            if end % KILL_EVERY == 0:
                self.kill_and_restart()
            elif end % KILL_EVERY == KILL_EVERY // 3:
                self.drain()
        self.drain()

    def archive(self) -> str:
        try:
            return gzip.decompress((self.directory / "out/app.web.20090213_0.log.gz").read_bytes()).decode()
        except EOFError:
            # A write is in progress.
            return ""

    def test_file(self) -> None:
        self.post_with_kills(FILE)
        self.expect_all(self.archive, "logs")
        self.assertEqual((self.directory / "out/current").resolve().name, "app.web.20090213_0.log.gz")

    def test_invalid_paths_become_dead_letters(self) -> None:
        port = self.converted("http", "@type file;path out/${name};symlink_path out/current;<buffer name>;</buffer>")
        names = "../outside", "a\0", "inside", "current/a", "a" * 256, "a/" * 3000, ".0.undo/a"
        call("POST", f"http://127.0.0.1:{port}/app", [{"name": name, "id": f"item-logs-{number}"} for number, name in enumerate(names)])
        self.wait_until(lambda: self.metric("corten_dead_letter_items") == 6, "the dead letters")
        self.assertEqual(numbers("logs", self.files("**/*_0.log")), [2])

    def test_records_that_are_not_stored_are_refused(self) -> None:
        url = f"http://127.0.0.1:{self.converted('http', FILE)}/app"
        for method, query, body, status in ("GET", "?json=%7B%7D", None, 405), ("POST", "", b'json={"a":[1],"time":"noon"}', 400):
            with self.assertRaises(HTTPError) as refusal:
                urlopen(Request(url + query, body, method=method))
            self.assertEqual(refusal.exception.code, status)
        call("POST", url, {"time": 1})
        call("POST", f"{url}?time=1", {"time": "noon"})

    def test_tenants_stay_separate(self) -> None:
        port, setting = free_port(), 'tenant_attribute = "tenant"'
        server = self.converted("forward", "@type file;path forwarded")
        self.gateway(
            block("tenancy")
            + block('otelcol.receiver.fluenthttp "a"', f'endpoint = "127.0.0.1:{port}"', output(["logs"], "exporter.logfile.a", "exporter.fluentforward.a"))
            + block('otelcol.exporter.logfile "a"', 'path = "out/%{tenant}/log"', setting)
            + block('otelcol.exporter.fluentforward "a"', f'endpoints = ["127.0.0.1:{server}"]', setting)
        )
        for headers in {"X-Scope-OrgID": "a.b"}, {}:
            urlopen(Request(f"http://127.0.0.1:{port}/app", b'json={"tenant":"other"}', headers)).close()
        self.wait_until(lambda: self.files("out/a%2Eb/log") and self.files("out/@none/log"), "a file for each tenant")
        self.wait_until(lambda: all(f'{{"tenant":{value}}}' in self.files("forwarded*") for value in ('"a.b"', "null")), "the tenant fields")

    def test_forward_to_standby(self) -> None:
        ports = free_port(), f"{self.converted('forward', FILE)};standby"
        self.post_with_kills("@type forward;" + "".join(f"<server>;host 127.0.0.1;port {port};</server>;" for port in ports))
        self.expect_all(self.archive, "logs")

    def test_s3(self) -> None:
        port = free_port()
        self.start(port, sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}")
        url = f"http://127.0.0.1:{port}"
        s3 = boto3.Session("id", "key", region_name="us-east-1").client("s3", endpoint_url=url)
        s3.create_bucket(Bucket="logs")
        self.post_with_kills(f"@type s3;s3_bucket logs;s3_endpoint {url};aws_key_id id;aws_sec_key key;path ${{tag}}/;{DAILY}")
        keys = [f"app.web/20090213_{index}.gz" for index in range(s3.list_objects_v2(Bucket="logs")["KeyCount"])]
        text = gzip.decompress(b"".join(s3.get_object(Bucket="logs", Key=key)["Body"].read() for key in keys)).decode()
        self.expect_all(lambda: text, "logs")
        port = self.converted("http", f"@type s3;s3_bucket logs;s3_endpoint {url};aws_key_id id;aws_sec_key key;path ${{tag}}/;{DAILY}")
        call("POST", f"http://127.0.0.1:{port}/{'a' * 1024}", {"message": "long key"})
        self.wait_until(lambda: self.metric("corten_dead_letter_items") == 1, "the dead letter")

    def test_rotated_files_are_resumed_or_reported(self) -> None:
        entries = ["gone.log\t1\tffffffffffff\n"]
        for name, offset in ("unread", 12), ("finished", 24):
            file = self.directory / f"{name}.log.1"
            file.write_text("item-logs-0\nitem-logs-1\n")
            entries.append(f"{name}.log\t{offset:x}\t{file.stat().st_ino:x}\n")
        (self.directory / "pos").write_text("".join(f"{self.directory}/{entry}" for entry in entries))
        positions = block("legacy_positions", 'format = "fluentd"', 'paths = ["pos"]')
        self.gateway(
            block('otelcol.receiver.filelog "a"', f'include = ["{self.directory}/*.log"]', positions, output(["logs"], "exporter.logfile.a"))
            + block('otelcol.exporter.logfile "a"', 'path = "out"')
        )
        self.wait_until(lambda: "gone.log was moved" in self.log.read_text(), "the warning")
        self.assertNotIn("finished.log", self.log.read_text())
        self.wait_until(lambda: numbers("logs", self.files("out")) == [1], "the unread line")
