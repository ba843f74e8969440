"""Tests converted Fluentd configurations, from the `http` input to each output, with kills."""

import gzip
import os
import subprocess
import sys

import boto3
from harness import ITEMS, KILL_EVERY, REQUEST_ITEMS, StoreTest, call, numbers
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
        port = self.converted("http", "@type file;path out/${name};<buffer name>;</buffer>")
        names = "../outside", "a\0", "inside"
        call("POST", f"http://127.0.0.1:{port}/app", [{"name": name, "id": f"item-logs-{number}"} for number, name in enumerate(names)])
        self.wait_until(lambda: self.metric("corten_dead_letter_items") == 2, "the dead letters")
        self.assertEqual(numbers("logs", self.files("**/*_0.log")), [2])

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
