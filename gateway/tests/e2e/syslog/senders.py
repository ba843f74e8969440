"""Debian's rsyslog, syslog-ng and journal tools, which run without being installed."""

import itertools
import shutil
import socket
import time
from pathlib import Path

from e2e.harness import Tool, run

# The two loggers conflict, and neither may replace the host's logger, so they are only unpacked.
UNPACK = """
mkdir "$path" && cd "$path"
download() {
  for names in "rsyslog rsyslog-gnutls" syslog-ng-core systemd-journal-remote; do
    apt-get install --simulate --no-install-recommends $names | awk '/^Inst/ { print $2 }'
    printf '%s\\n' $names
  done | sort -u | xargs apt-get download >/dev/null 2>&1
}
download || { apt-get -qq update && download; } || { echo "download failed: run apt-get update as root" >&2; exit 1; }
for package in *.deb; do dpkg --extract "$package" . && rm "$package"; done
"""
# It omits the libraries that the host has, so it depends on the installed packages.
PACKAGES = Tool("syslog", UNPACK, ["apt-get"], [Path("/var/lib/dpkg/status")])

SENDERS = ("rsyslog", "syslogng")
TEMPLATES = {"rfc5424": "RSYSLOG_SyslogProtocol23Format", "rfc3164": "RSYSLOG_TraditionalForwardFormat"}
# The sender, transport and format of each listener.
ROUTES = list(itertools.product(SENDERS, ("tcp", "udp", "tls"), TEMPLATES))
# UDP messages are lost while the gateway is down, so they use a separate facility.
FACILITIES = {"tcp": 16, "tls": 16, "udp": 17}
BOOT_ID = "4f5b5a0a7e1b4b1a9f0e7f0a1b2c3d4e"


def search_path(*patterns):
    return ":".join(str(path) for pattern in patterns for path in PACKAGES.path.glob(pattern))


def libraries():
    return {"LD_LIBRARY_PATH": search_path("**/lib/*-linux-gnu", "**/lib/*-linux-gnu/systemd", "usr/lib/syslog-ng")}


def program(name):
    """Returns the path of an unpacked or installed program."""
    path = shutil.which(name, path=search_path("usr/sbin", "usr/bin", "**/lib/systemd", "bin")) or shutil.which(name)
    assert path, f"{name} is in none of the packages"
    return path


def start_rsyslog(testbed, ports, ca_file):
    directory = testbed.directory
    config = f"""
global(workDirectory="{directory}" defaultNetstreamDriverCAFile="{ca_file}" net.enableDNS="off")
module(load="imuxsock" SysSock.Use="off")
input(type="imuxsock" Socket="{directory}/rsyslog" RateLimit.Interval="0" UseSysTimeStamp="off")
"""
    for sender, transport, form in (route for route in ROUTES if route[0] == "rsyslog"):
        framing = "octet-counted" if form == "rfc5424" else "traditional"
        tls = 'StreamDriver="gtls" StreamDriverMode="1" StreamDriverAuthMode="anon"' if transport == "tls" else ""
        config += f"""
if $syslogfacility == {FACILITIES[transport]} then action(type="omfwd" target="127.0.0.1"
  port="{ports[sender, transport, form]}" protocol="{transport.replace("tls", "tcp")}" TCP_Framing="{framing}" {tls}
  template="{TEMPLATES[form]}" action.resumeRetryCount="-1" action.resumeInterval="1" queue.type="LinkedList")
"""
    (directory / "rsyslog.conf").write_text(config)
    flags = ["-n", "-f", directory / "rsyslog.conf", "-i", directory / "pid", "-M", search_path("usr/lib/*/rsyslog")]
    testbed.process(program("rsyslogd"), *flags, environment=libraries(), ready=(directory / "rsyslog").exists)


def start_syslog_ng(testbed, ports):
    directory = testbed.directory
    config = f"""@version: 3.38
options {{ time-reopen(1); keep-hostname(yes); use-dns(no); stats-freq(0); }};
source local {{ unix-dgram("{directory}/syslogng"); }};
"""
    for sender, transport, form in (route for route in ROUTES if route[0] == "syslogng"):
        name, port = f"{transport}_{form}", ports[sender, transport, form]
        driver = "syslog" if form == "rfc5424" else "network"
        tls = "tls(peer-verify(no))" if transport == "tls" else ""
        config += f"""
destination {name} {{ {driver}("127.0.0.1" port({port}) transport("{transport}") {tls}); }};
log {{ source(local); filter {{ facility({FACILITIES[transport]}) }}; destination({name}); }};
"""
    (directory / "ng.cfgfile").write_text(config)
    flags = [f"--{option}={directory}/ng.{option}" for option in ("cfgfile", "persist-file", "control", "pidfile")]
    flags += ["--foreground", "--no-caps", f"--module-path={search_path('usr/lib/syslog-ng/*')}"]
    testbed.process(program("syslog-ng"), *flags, environment=libraries(), ready=(directory / "syslogng").exists)


def log_messages(directory, messages, transport):
    """Logs to both senders, as local programs do."""
    prefix = f"<{FACILITIES[transport] * 8 + 6}>{time.strftime('%b %e %H:%M:%S')} check[7]: "
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        for message, sender in itertools.product(messages, SENDERS):
            client.sendto((prefix + message).encode(), str(directory / sender))


def write_journal(directory, numbers):
    entries = ""
    for number in numbers:
        now = time.time_ns() // 1000
        for priority in (6, 7):
            entries += f"__REALTIME_TIMESTAMP={now}\n__MONOTONIC_TIMESTAMP={number + 1}\n_BOOT_ID={BOOT_ID}\n"
            entries += f"MESSAGE=message {number}\nPRIORITY={priority}\nSYSLOG_IDENTIFIER=check\n\n"
    run(program("systemd-journal-remote"), "-o", directory / "a.journal", "-", input=entries, environment=libraries())
