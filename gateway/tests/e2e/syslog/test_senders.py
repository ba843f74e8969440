"""Tests the gateway with real syslog senders and a real journal, and a mock Loki that counts lines.

The gateway is killed only while no messages are in flight, because syslog has no acknowledgements and they would be
lost. The senders must buffer the messages written while it is down.
"""

import collections
import glob
import http.server
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from ports import free_ports as free
from wire import fields, unsnap

MESSAGES = 500
PATIENCE = 60  # seconds
FORMATS = {"rfc5424": "RSYSLOG_SyslogProtocol23Format", "rfc3164": "RSYSLOG_TraditionalForwardFormat"}
BOOT = "4f5b5a0a7e1b4b1a9f0e7f0a1b2c3d4e"


class Loki(http.server.BaseHTTPRequestHandler):
    """Accepts push requests and counts each line by its labels."""

    protocol_version = "HTTP/1.1"
    lines = collections.defaultdict(set)
    lock = threading.Lock()

    def do_POST(self):
        request = unsnap(self.rfile.read(int(self.headers["Content-Length"])))
        with self.lock:
            for stream in fields(request, 1):
                labels = fields(stream, 1)[0].decode()
                for entry in fields(stream, 2):
                    # rsyslog adds a leading space.
                    line = (fields(entry, 2) or [b""])[0].decode().strip()
                    if line.startswith("message"):
                        self.lines[labels].add((fields(entry, 1)[0], line))
        self.send_response(204)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass

    @classmethod
    def count(cls):
        with cls.lock:
            return sum(map(len, cls.lines.values()))


def until(what, done):
    deadline = time.time() + PATIENCE
    while not done():
        if time.time() > deadline:
            raise SystemExit(f"waited in vain: {what}")
        time.sleep(0.1)


class Test:
    def __init__(self, corten, root, folder):
        self.corten, self.root, self.folder = corten, root, folder
        self.log = open(f"{folder}/log", "w")
        self.running = {}
        # The sender, transport and format of each pipeline.
        self.ways = [
            (sender, transport, form)
            for sender in ("rsyslog", "syslogng")
            for transport in ("tcp", "udp", "tls")
            for form in FORMATS
        ]
        self.loki, admin, *ports = free(2 + len(self.ways))
        self.ports = dict(zip(self.ways, ports))
        self.admin = f"127.0.0.1:{admin}"
        libraries = glob.glob(f"{root}/usr/lib/*-linux-gnu") + glob.glob(f"{root}/lib/*-linux-gnu")
        libraries += glob.glob(f"{root}/*/lib/*-linux-gnu/systemd") + glob.glob(f"{root}/lib/*-linux-gnu/systemd")
        libraries.append(f"{root}/usr/lib/syslog-ng")
        self.unpacked = dict(os.environ, LD_LIBRARY_PATH=":".join(libraries))

    def tool(self, name):
        """Returns the path of an unpacked or installed program."""
        for folder in ("usr/sbin", "usr/bin", "lib/systemd", "usr/lib/systemd", "bin"):
            path = f"{self.root}/{folder}/{name}"
            if os.path.exists(path):
                return path
        return shutil.which(name) or sys.exit(f"{name} is in none of the packages")

    def start(self, name, command, environment=None):
        self.running[name] = subprocess.Popen(
            command, stdout=self.log, stderr=self.log, env=environment or os.environ
        )

    def start_gateway(self):
        # Fall back to the unpacked journalctl if none is installed.
        environment = dict(os.environ, PATH=f"{os.environ['PATH']}:{self.folder}/bin")
        command = [self.corten, "run", f"{self.folder}/config.alloy"]
        command += [f"--server.http.listen-addr={self.admin}", f"--storage.path={self.folder}/data"]
        self.start("gateway", command, environment)
        until("the gateway is ready", lambda: self.page("/-/ready") is not None)

    def page(self, path):
        try:
            return urllib.request.urlopen(f"http://{self.admin}{path}", timeout=5).read().decode()
        except OSError:
            return None

    def taken(self):
        """Returns the number of lines that the gateway has written to disk, across restarts."""
        rows = (self.page("/metrics") or "").splitlines()
        rows = [row for row in rows if row.startswith("corten_ledger_items_total") and "source" in row]
        return sum(int(row.split()[-1]) for row in rows if 'outcome="accepted"' in row)

    def prepare(self):
        folder = self.folder
        openssl = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost -addext subjectAltName=DNS:localhost"
        command = [self.tool("openssl"), *openssl.split(), "-keyout", f"{folder}/key", "-out", f"{folder}/cert"]
        subprocess.run(command, check=True, stderr=self.log, env=self.unpacked)
        os.makedirs(f"{folder}/bin")
        os.makedirs(f"{folder}/journal")
        with open(f"{folder}/bin/journalctl", "w") as file:
            libraries = self.unpacked["LD_LIBRARY_PATH"]
            file.write(f'#!/bin/sh\nLD_LIBRARY_PATH={libraries} exec {self.tool("journalctl")} "$@"\n')
        os.chmod(f"{folder}/bin/journalctl", 0o755)
        with open(f"{folder}/config.alloy", "w") as file:
            file.write(self.gateway_configuration())
        with open(f"{folder}/rsyslog.conf", "w") as file:
            file.write(self.rsyslog_configuration())
        with open(f"{folder}/syslog-ng.conf", "w") as file:
            file.write(self.syslog_ng_configuration())

    def gateway_configuration(self):
        listeners = ""
        for way, port in self.ports.items():
            sender, transport, form = way
            protocol = "udp" if transport == "udp" else "tcp"
            tls = ""
            if transport == "tls":
                tls = f'tls_config {{\n cert_file = "{self.folder}/cert"\n key_file = "{self.folder}/key"\n}}'
            listeners += f"""
	listener {{
		address       = "127.0.0.1:{port}"
		protocol      = "{protocol}"
		syslog_format = "{form}"
		labels        = {{way = "{'-'.join(way)}"}}
		{tls}
	}}
"""
        return f"""
loki.relabel "names" {{
	forward_to = []

	rule {{
		source_labels = ["__syslog_message_app_name", "__journal_syslog_identifier"]
		separator     = ""
		target_label  = "app"
	}}
}}

loki.source.syslog "in" {{
	forward_to    = [loki.write.out.receiver]
	relabel_rules = loki.relabel.names.rules
{listeners}}}

loki.source.journal "in" {{
	forward_to    = [loki.write.out.receiver]
	relabel_rules = loki.relabel.names.rules
	path          = "{self.folder}/journal"
	matches       = "PRIORITY=6"
	labels        = {{way = "journal"}}
}}

loki.write "out" {{
	endpoint {{
		url        = "http://127.0.0.1:{self.loki}/loki/api/v1/push"
		batch_wait = "100ms"
	}}
}}
"""

    def rsyslog_configuration(self):
        actions = ""
        for (sender, transport, form), port in self.ports.items():
            if sender != "rsyslog":
                continue
            # UDP messages are lost while the gateway is down, so they use a separate facility.
            facility = "local1" if transport == "udp" else "local0"
            framing = "octet-counted" if form == "rfc5424" else "traditional"
            tls = ""
            if transport == "tls":
                tls = 'StreamDriver="gtls" StreamDriverMode="1" StreamDriverAuthMode="anon"'
            actions += f"""
if $syslogfacility-text == "{facility}" then action(type="omfwd" target="127.0.0.1" port="{port}"
  protocol="{'udp' if transport == 'udp' else 'tcp'}" TCP_Framing="{framing}" template="{FORMATS[form]}" {tls}
  action.resumeRetryCount="-1" action.resumeInterval="1" queue.type="LinkedList")
"""
        return f"""
global(workDirectory="{self.folder}" defaultNetstreamDriverCAFile="{self.folder}/cert" net.enableDNS="off")
module(load="imuxsock" SysSock.Use="off")
input(type="imuxsock" Socket="{self.folder}/rsyslog" RateLimit.Interval="0" UseSysTimeStamp="off")
{actions}"""

    def syslog_ng_configuration(self):
        text = f"""@version: 3.38
options {{ time-reopen(1); keep-hostname(yes); use-dns(no); stats-freq(0); }};
source local {{ unix-dgram("{self.folder}/syslogng"); }};
"""
        for (sender, transport, form), port in self.ports.items():
            if sender != "syslogng":
                continue
            name = f"{transport}_{form}"
            driver = "syslog" if form == "rfc5424" else "network"
            tls = "tls(peer-verify(no))" if transport == "tls" else ""
            facility = "local1" if transport == "udp" else "local0"
            text += f"""
destination {name} {{ {driver}("127.0.0.1" port({port}) transport("{transport}") {tls}); }};
log {{ source(local); filter {{ facility({facility}) }}; destination({name}); }};
"""
        return text

    def start_senders(self):
        modules = glob.glob(f"{self.root}/usr/lib/*/rsyslog")[0]
        rsyslog = [self.tool("rsyslogd"), "-n", "-f", f"{self.folder}/rsyslog.conf"]
        self.start("rsyslog", [*rsyslog, "-i", f"{self.folder}/pid", "-M", modules], self.unpacked)
        syslog_ng = [self.tool("syslog-ng"), "--foreground", "--no-caps", f"--cfgfile={self.folder}/syslog-ng.conf"]
        for option in ("persist-file", "control", "pidfile"):
            syslog_ng.append(f"--{option}={self.folder}/ng.{option}")
        modules = ":".join(glob.glob(f"{self.root}/usr/lib/syslog-ng/*"))
        self.start("syslog-ng", [*syslog_ng, f"--module-path={modules}"], self.unpacked)
        for name in ("rsyslog", "syslogng"):
            until(f"{name} listens", lambda: os.path.exists(f"{self.folder}/{name}"))

    def send(self, texts, facility):
        """Logs messages to both senders, as local programs do."""
        priority = {"local0": 16, "local1": 17}[facility] * 8 + 6
        stamp = time.strftime("%b %e %H:%M:%S")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as out:
            for text in texts:
                for name in ("rsyslog", "syslogng"):
                    message = f"<{priority}>{stamp} check[7]: {text}"
                    out.sendto(message.encode(), f"{self.folder}/{name}")

    def write_journal(self, numbers):
        entries = ""
        for number in numbers:
            now = time.time_ns() // 1000
            for priority in (6, 7):
                entries += f"__REALTIME_TIMESTAMP={now}\n__MONOTONIC_TIMESTAMP={number + 1}\n_BOOT_ID={BOOT}\n"
                entries += f"MESSAGE=message {number}\nPRIORITY={priority}\nSYSLOG_IDENTIFIER=check\n\n"
        command = [self.tool("systemd-journal-remote"), "-o", f"{self.folder}/journal/a.journal", "-"]
        subprocess.run(command, input=entries.encode(), check=True, env=self.unpacked, stderr=self.log)

    def check(self):
        self.prepare()
        server = http.server.ThreadingHTTPServer(("127.0.0.1", self.loki), Loki)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.start_gateway()
        self.start_senders()
        half, reliable = MESSAGES // 2, sum(way[1] != "udp" for way in self.ways) + 1

        messages = [f"message {number}" for number in range(MESSAGES)]
        self.write_journal(range(half))
        self.send(messages[:half], "local0")
        until("the first half is on disk", lambda: self.taken() >= half * reliable)
        self.running["gateway"].send_signal(signal.SIGKILL)
        self.running["gateway"].wait()
        # Over TLS, syslog-ng detects the closed connection only by losing a message. After that, both senders buffer.
        self.send(["nobody hears this"], "local0")
        time.sleep(1)
        self.write_journal(range(half, MESSAGES))
        self.send(messages[half:], "local0")
        self.start_gateway()
        until("what the senders kept is in Loki", lambda: Loki.count() >= MESSAGES * reliable)
        for start in range(0, MESSAGES, 50):
            self.send(messages[start : start + 50], "local1")
            # Several unread bursts would overflow the UDP receive buffer.
            sent = MESSAGES * reliable + (start + 50) * sum(way[1] == "udp" for way in self.ways)
            until("the UDP messages are in Loki", lambda sent=sent: Loki.count() >= sent)
        total = MESSAGES * (len(self.ways) + 1)
        until("all is in Loki", lambda: Loki.count() >= total)

        expected = set(messages)
        ways = ["-".join(way) for way in self.ways] + ["journal"]
        for way in ways:
            job = ', job="loki.source.journal.in"' if way == "journal" else ""
            labels = f'{{app="check"{job}, way="{way}"}}'
            found = Loki.lines.pop(labels, set())
            lines = collections.Counter(line for _, line in found)
            assert set(lines) == expected, (way, sorted(expected ^ set(lines))[:5], list(Loki.lines)[:5])
            assert len(found) == MESSAGES, (way, [line for line, count in lines.items() if count > 1][:5])
        assert not Loki.lines, list(Loki.lines)
        errors = [row for row in self.page("/metrics").splitlines() if "syslog_parsing_errors_total{" in row]
        assert all(row.endswith(" 0") for row in errors), errors
        print(f"{total} messages in {len(ways)} ways are in Loki, each once, through a kill of the gateway")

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
