"""Tests converted Fluentd configurations, from the `http` input to each output, with kills."""

import gzip
from functools import partial

import pytest

from e2e.clients.moto_server import MOTO, Moto
from e2e.harness import free_port, http, run
from e2e.stores.blocks import block, output
from e2e.stores.items import ITEMS, numbers
from e2e.stores.store_bed import KILL_EVERY, REQUEST_ITEMS, call, wait_for

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
DAILY = "<buffer tag,time>;timekey_use_utc true;flush_interval 0.1;</buffer>"
FILE = f"@type file;path out/${{tag}};compress gzip;symlink_path out/current;{DAILY}"


def converted(bed, source, output):
    """Starts a gateway, and returns the port of its input. Semicolons separate the output's lines."""
    port = free_port()
    text = f"<source>;@type {source};bind 127.0.0.1;port {port};</source>;<match **>;{output};</match>"
    bed.gateway(run(bed.testbed.corten, "convert", "-f", "fluentd", input=text.replace(";", "\n")).stdout)
    return port


def post_with_kills(bed, output):
    url = f"http://127.0.0.1:{converted(bed, 'http', output)}/app/web?time=1234567890"
    for end in range(REQUEST_ITEMS, ITEMS + 1, REQUEST_ITEMS):
        call("POST", url, [{"message": f"item-logs-{number}"} for number in range(end - REQUEST_ITEMS, end)])
        if end % KILL_EVERY == 0:
            bed.kill_and_restart()
        elif end % KILL_EVERY == KILL_EVERY // 3:
            bed.drain()
    bed.drain()


def archive(bed):
    try:
        return gzip.decompress((bed.directory / "out/app.web.20090213_0.log.gz").read_bytes()).decode()
    except EOFError:
        # A write is in progress.
        return ""


def test_file(bed):
    post_with_kills(bed, FILE)
    bed.expect_all(partial(archive, bed), "logs")
    assert (bed.directory / "out/current").resolve().name == "app.web.20090213_0.log.gz"


def test_invalid_paths_become_dead_letters(bed):
    port = converted(bed, "http", "@type file;path out/${name};symlink_path out/current;<buffer name>;</buffer>")
    names = "../outside", "a\0", "inside", "current/a", "a" * 256, "a/" * 3000, ".0.undo/a"
    call("POST", f"http://127.0.0.1:{port}/app", [{"name": name, "id": f"item-logs-{number}"} for number, name in enumerate(names)])
    wait_for(lambda: bed.node.metric("corten_dead_letter_items") == 6, "the dead letters")
    assert numbers("logs", bed.files("**/*_0.log")) == [2]


def test_records_that_are_not_stored_are_refused(bed):
    url = f"http://127.0.0.1:{converted(bed, 'http', FILE)}/app"
    for method, query, body, status in ("GET", "?json=%7B%7D", None, 405), ("POST", "", b'json={"a":[1],"time":"noon"}', 400):
        assert http(url + query, body, method=method, headers=FORM, check=False).status_code == status
    call("POST", url, {"time": 1})
    call("POST", f"{url}?time=1", {"time": "noon"})


def test_tenants_stay_separate(bed):
    port, setting = free_port(), 'tenant_attribute = "tenant"'
    server = converted(bed, "forward", "@type file;path forwarded")
    bed.gateway(
        block("tenancy")
        + block('otelcol.receiver.fluenthttp "a"', f'endpoint = "127.0.0.1:{port}"', output(["logs"], "exporter.logfile.a", "exporter.fluentforward.a"))
        + block('otelcol.exporter.logfile "a"', 'path = "out/%{tenant}/log"', setting)
        + block('otelcol.exporter.fluentforward "a"', f'endpoints = ["127.0.0.1:{server}"]', setting)
    )
    for headers in {"X-Scope-OrgID": "a.b"}, {}:
        http(f"http://127.0.0.1:{port}/app", b'json={"tenant":"other"}', headers=FORM | headers)
    wait_for(lambda: bed.files("out/a%2Eb/log") and bed.files("out/@none/log"), "a file for each tenant")
    wait_for(lambda: all(f'{{"tenant":{value}}}' in bed.files("forwarded*") for value in ('"a.b"', "null")), "the tenant fields")


def test_forward_to_standby(bed):
    ports = free_port(), f"{converted(bed, 'forward', FILE)};standby"
    post_with_kills(bed, "@type forward;" + "".join(f"<server>;host 127.0.0.1;port {port};</server>;" for port in ports))
    bed.expect_all(partial(archive, bed), "logs")


@pytest.mark.needs(MOTO)
def test_s3(bed):
    moto = Moto(bed.testbed)
    url, s3 = moto.url, moto.client("s3")
    s3.create_bucket(Bucket="logs")
    post_with_kills(bed, f"@type s3;s3_bucket logs;s3_endpoint {url};aws_key_id id;aws_sec_key key;path ${{tag}}/;{DAILY}")
    keys = [f"app.web/20090213_{index}.gz" for index in range(s3.list_objects_v2(Bucket="logs")["KeyCount"])]
    text = gzip.decompress(b"".join(s3.get_object(Bucket="logs", Key=key)["Body"].read() for key in keys)).decode()
    bed.expect_all(lambda: text, "logs")
    port = converted(bed, "http", f"@type s3;s3_bucket logs;s3_endpoint {url};aws_key_id id;aws_sec_key key;path ${{tag}}/;{DAILY}")
    call("POST", f"http://127.0.0.1:{port}/{'a' * 1024}", {"message": "long key"})
    wait_for(lambda: bed.node.metric("corten_dead_letter_items") == 1, "the dead letter")


def test_rotated_files_are_resumed_or_reported(bed):
    entries = ["gone.log\t1\tffffffffffff\n"]
    for name, offset in ("unread", 12), ("finished", 24):
        file = bed.directory / f"{name}.log.1"
        file.write_text("item-logs-0\nitem-logs-1\n")
        entries.append(f"{name}.log\t{offset:x}\t{file.stat().st_ino:x}\n")
    (bed.directory / "pos").write_text("".join(f"{bed.directory}/{entry}" for entry in entries))
    positions = block("legacy_positions", 'format = "fluentd"', 'paths = ["pos"]')
    bed.gateway(
        block('otelcol.receiver.filelog "a"', f'include = ["{bed.directory}/*.log"]', positions, output(["logs"], "exporter.logfile.a"))
        + block('otelcol.exporter.logfile "a"', 'path = "out"')
    )
    wait_for(lambda: "gone.log was moved" in bed.node.output(), "the warning")
    assert "finished.log" not in bed.node.output()
    wait_for(lambda: numbers("logs", bed.files("out")) == [1], "the unread line")
