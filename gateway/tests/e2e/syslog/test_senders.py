"""Debian's rsyslog and syslog-ng send numbered messages over UDP, TCP and TLS, and the gateway reads a journal.

Every message must arrive once, through a kill of the gateway. Syslog has no acknowledgements, so the gateway is killed
only while no messages are in flight. The senders buffer the messages that are written while it is down.
"""

import collections
import os
import time

import cramjam
import pytest

from e2e.harness import Certificates, Response, free_port, wait_until
from e2e.harness.wire import fields
from e2e.syslog import senders
from e2e.syslog.senders import ROUTES, log_messages, write_journal

pytestmark = [pytest.mark.suite("syslog", part="protocols"), pytest.mark.needs(senders.PACKAGES)]

MESSAGES = [f"message {number}" for number in range(500)]
UDP_ROUTES = sum(transport == "udp" for _, transport, _ in ROUTES)
# With the journal.
RELIABLE_ROUTES = len(ROUTES) - UDP_ROUTES + 1

CONFIG = """
loki.relabel "names" {
	forward_to = []

	rule {
		source_labels = ["__syslog_message_app_name", "__journal_syslog_identifier"]
		separator     = ""
		target_label  = "app"
	}
}

loki.source.syslog "in" {
	forward_to    = [loki.write.out.receiver]
	relabel_rules = loki.relabel.names.rules
	%(listeners)s
}

loki.source.journal "in" {
	forward_to    = [loki.write.out.receiver]
	relabel_rules = loki.relabel.names.rules
	path          = "%(journal)s"
	matches       = "PRIORITY=6"
	labels        = {route = "journal"}
}

loki.write "out" {
	endpoint {
		url        = "%(loki)s/loki/api/v1/push"
		batch_wait = "100ms"
	}
}
"""


def render_listener(route, port, certificates):
    _, transport, form = route
    tls = f'tls_config {{\ncert_file = "{certificates.cert_file}"\nkey_file = "{certificates.key_file}"\n}}'
    return f"""
	listener {{
		address       = "127.0.0.1:{port}"
		protocol      = "{transport.replace("tls", "tcp")}"
		syslog_format = "{form}"
		labels        = {{route = "{"-".join(route)}"}}
		{tls if transport == "tls" else ""}
	}}
"""


def decode_entries(request):
    """Yields the labels, timestamp and line of each numbered message."""
    for stream in fields(bytes(cramjam.snappy.decompress_raw(request.body)), 1):
        labels = fields(stream, 1)[0].decode()
        for entry in fields(stream, 2):
            # rsyslog adds a leading space.
            line = b"".join(fields(entry, 2)).decode().strip()
            if line.startswith("message"):
                yield labels, fields(entry, 1)[0], line


def test_every_message_arrives_once_through_a_kill(testbed):
    directory, journal, stored = testbed.directory, testbed.directory / "journal", set()
    journal.mkdir()

    def store(request):
        # Like Loki, this ignores a retried entry.
        stored.update(decode_entries(request))
        return Response(204)

    # The gateway falls back to the unpacked journalctl if none is installed.
    journalctl, libraries = directory / "journalctl", senders.libraries()["LD_LIBRARY_PATH"]
    journalctl.write_text(f'#!/bin/sh\nLD_LIBRARY_PATH={libraries} exec {senders.program("journalctl")} "$@"\n')
    journalctl.chmod(0o755)

    certificates, ports = Certificates(directory), {route: free_port() for route in ROUTES}
    listeners = "".join(render_listener(route, port, certificates) for route, port in ports.items())
    config = CONFIG % {"listeners": listeners, "journal": journal, "loki": testbed.backend(store).url}
    node = testbed.node(config, environment={"PATH": f"{os.environ['PATH']}:{directory}"}, start_seconds=60)
    senders.start_rsyslog(testbed, ports, certificates.ca_file)
    senders.start_syslog_ng(testbed, ports)

    def accepted():
        samples = [one for one in node.samples("corten_ledger_items_total") if "source" in one.labels["component"]]
        return sum(one.value for one in samples if one.labels["outcome"] == "accepted")

    def wait_for_entries(count):
        wait_until(lambda: len(stored) >= count, f"Loki has {count} entries", details=lambda: len(stored))

    total, half = len(MESSAGES), len(MESSAGES) // 2
    write_journal(journal, range(half))
    log_messages(directory, MESSAGES[:half], "tcp")
    wait_until(lambda: accepted() >= half * RELIABLE_ROUTES, "the first half is in the WAL", details=accepted)
    node.kill()
    # Over TLS, syslog-ng detects the closed connection only by losing a message. After that, both senders buffer.
    log_messages(directory, ["this one may be lost"], "tcp")
    time.sleep(1)
    write_journal(journal, range(half, total))
    log_messages(directory, MESSAGES[half:], "tcp")
    node.start()
    wait_for_entries(total * RELIABLE_ROUTES)
    for end in range(50, total + 1, 50):
        log_messages(directory, MESSAGES[end - 50 : end], "udp")
        # Several unread bursts would overflow the UDP receive buffer.
        wait_for_entries(total * RELIABLE_ROUTES + end * UDP_ROUTES)

    streams = [f'{{app="check", route="{"-".join(route)}"}}' for route in ROUTES]
    streams.append('{app="check", job="loki.source.journal.in", route="journal"}')
    counts = collections.Counter((labels, line) for labels, _, line in stored.copy())
    assert counts == {(labels, line): 1 for labels in streams for line in MESSAGES}
    assert [one for one in node.samples() if one.name.endswith("syslog_parsing_errors_total") and one.value] == []
