"""The `snmp` exporter matches snmp_exporter on the same snmpd, for each module and each kind of authentication.

Both use the built-in modules, or those of the snmp.yml in SNMP_MODULES.
"""

import json
import os
import re
from pathlib import Path

import pytest

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import REPOSITORY, Tool, free_port, run

UPSTREAM = Tool.go("go/snmp_exporter", "github.com/prometheus/snmp_exporter@v0.29.0")
pytestmark = upstream_suite(UPSTREAM, "snmpd")

BUILT_IN = REPOSITORY / "gateway/libs/collectors/src/snmp/modules.yml"

# The modules that a local agent supports.
MODULES = ("system", "if_mib", "hrSystem", "hrStorage", "hrDevice", "ucd_la_table", "ucd_memory", "ucd_system_stats", "special")

# Protocol names in snmp_exporter and in snmpd, whose AES-192 and AES-256 match upstream's.
USERS = (
    ("MD5", "MD5", "DES", "DES"),
    ("SHA", "SHA", "AES", "AES"),
    ("SHA224", "SHA-224", "AES", "AES"),
    ("SHA256", "SHA-256", "AES192", "AES-192"),
    ("SHA384", "SHA-384", "AES256", "AES-256"),
    ("SHA512", "SHA-512", "AES256", "AES-256"),
)

# Covers what the modules above do not: other types, row filters and chained lookups.
SPECIAL = r"""
  special:
    walk:
      - 1.3.6.1.2.1.2.2.1.2
      - 1.3.6.1.2.1.2.2.1.6
      - 1.3.6.1.2.1.2.2.1.8
      - 1.3.6.1.2.1.4.34.1.3
      - 1.3.6.1.2.1.6.19.1.7
      - 1.3.6.1.2.1.25.1.2
      - 1.3.6.1.2.1.25.2.3.1.3
      - 1.3.6.1.2.1.25.3.8.1
      - 1.3.6.1.4.1.8072.1.3.2.3.1.1
      - 1.3.6.1.4.1.8072.1.3.2.3.1.2
      - 1.3.6.1.4.1.8072.1.3.2.4.1.2
    get: [1.3.6.1.2.1.1.3.0, 1.3.6.1.2.1.1.99.0]
    max_repetitions: 5
    filters: [{oid: 1.3.6.1.2.1.2.2.1.2, targets: [1.3.6.1.2.1.2.2.1.8], values: [^lo$]}]
    metrics:
      - {name: minutes, oid: 1.3.6.1.2.1.1.3, type: gauge, help: a, scale: 0.0001666, offset: 7}
      - name: hinted
        oid: 1.3.6.1.2.1.2.2.1.6
        type: OctetString
        display_hint: "1x:"
        help: a
        indexes: [{labelname: ifIndex, type: gauge}]
      - name: state
        oid: 1.3.6.1.2.1.2.2.1.8
        type: EnumAsStateSet
        help: a
        indexes: [{labelname: ifIndex, type: gauge}]
        lookups: [{labels: [ifIndex], labelname: ifDescr, oid: 1.3.6.1.2.1.2.2.1.2, type: DisplayString}]
        enum_values: {1: up, 2: down}
      - {name: address, oid: 1.3.6.1.2.1.4.34.1.3, type: gauge, help: a, indexes: [{labelname: address, type: InetAddress}]}
      - name: connection
        oid: 1.3.6.1.2.1.6.19.1.7
        type: EnumAsInfo
        help: a
        indexes:
          - {labelname: local, type: InetAddress}
          - {labelname: localPort, type: gauge}
          - {labelname: remote, type: InetAddress}
          - {labelname: remotePort, type: gauge}
        enum_values: {1: closed, 2: listen}
      - {name: clock, oid: 1.3.6.1.2.1.25.1.2, type: DateAndTime, help: a}
      - name: mounted
        oid: 1.3.6.1.2.1.25.3.8.1.5
        type: gauge
        help: a
        indexes: [{labelname: hrFSIndex, type: gauge}]
        lookups:
          - {labels: [hrFSIndex], labelname: storage, oid: 1.3.6.1.2.1.25.3.8.1.7, type: gauge}
          - {labels: [storage], labelname: descr, oid: 1.3.6.1.2.1.25.2.3.1.3, type: DisplayString}
          - {labels: [], labelname: hrFSIndex}
      - name: line
        oid: 1.3.6.1.4.1.8072.1.3.2.3.1.1
        type: DisplayString
        help: a
        indexes: [{labelname: name, type: DisplayString}]
        regex_extracts:
          Number: [{regex: "no"}, {regex: "([0-9.]+) C"}]
          IsHot: [{regex: ".*hot.*", value: "1"}, {regex: ".*", value: "0"}]
      - name: text
        oid: 1.3.6.1.4.1.8072.1.3.2.3.1.2
        type: Bits
        help: a
        indexes: [{labelname: name, type: OctetString}]
        enum_values: {0: a, 1: b, 2: c, 9: d, 99: e}
      - name: since
        oid: 1.3.6.1.4.1.8072.1.3.2.4.1.2
        type: ParseDateAndTime
        datetime_pattern: "%Y-%m-%d %H:%M:%S"
        help: a
        indexes: [{labelname: name, type: DisplayString}, {labelname: row, type: gauge}]
"""

DEVICE = """
	target "agent" {
		address = "%s"
	}
"""
AUTH_PASSWORD, PRIV_PASSWORD = "signed with this", "hidden with this"

KNOWN = (
    # Corten reports success per module, whereas upstream fails the whole scrape.
    r"only here: snmp_scrape_success",
    # Durations and packet counts, which include engine discovery.
    r"value of snmp_scrape_(duration|walk_duration|packets)",
    # The two start the walk of a missing subtree with different requests.
    r"value of snmp_scrape_pdus_returned",
    # These values change between requests, and because of them.
    r"connection_info",
    r"value of (ssCpu|ssIO|ssSys|ss\w*Raw|la|memAvail|memTotalFree|memBuffer|memCached|hrStorageUsed|hrProcessorLoad)",
)


def user_auth(protocol, level, **privacy):
    user = {"version": 3, "username": f"user{protocol}", "security_level": level}
    return user | {"auth_protocol": protocol, "password": AUTH_PASSWORD, **privacy}


AUTHS = {
    "v1": {"version": 1, "community": "secret"},
    "v2": {"version": 2, "community": "secret"},
    "signed": user_auth("MD5", "authNoPriv"),
} | {auth: user_auth(auth, "authPriv", priv_protocol=priv, priv_password=PRIV_PASSWORD) for auth, _, priv, _ in USERS}


def start_agent(testbed):
    """Returns the address of the agent."""
    # The unconnected pair gives snmpd MAC addresses to report.
    run("ip", "link", "add", "type", "veth")
    address, directory = f"127.0.0.1:{free_port()}", testbed.directory
    lines = [f"agentaddress udp:{address}", "rocommunity secret 127.0.0.1", "sysLocation rack 7"]
    for name, output in (("heat", "41.5 C"), ("date", "2024-02-29 12:30:01"), ("hot", "a hot one")):
        lines.append(f'extend {name} /bin/echo "{output}"')
    for name, auth, _, priv in USERS:
        lines.append(f'createUser user{name} {auth} "{AUTH_PASSWORD}" {priv} "{PRIV_PASSWORD}"')
        lines.append(f"rouser user{name} auth")
    (directory / "snmpd.conf").write_text("\n".join(lines) + "\n")
    flags = ("-f", "-Lo", "-C", "-c", directory / "snmpd.conf", "-p", directory / "pid")
    environment = {"SNMP_PERSISTENT_DIR": directory, "MIBS": ""}
    testbed.process("snmpd", *flags, environment=environment, ready=(directory / "pid").exists)
    return address


def write_config(path):
    modules = Path(os.environ.get("SNMP_MODULES", BUILT_IN)).read_text()
    # Replace the file's credentials. JSON is valid YAML and fits on one line.
    modules = re.sub(r"(?m)^auths:\n(?:[ #].*\n|\n)*", "", modules)
    text = f"auths: {json.dumps(AUTHS)}\n{modules}{SPECIAL}"
    path.write_text(text)
    errors = run(UPSTREAM.path, "--dry-run", f"--config.file={path}", check=False).stderr
    if "field enum_values not found" in errors:
        # Only this module has enum_values in a lookup, and it is not in MODULES.
        text = re.sub(r"(?m)^  printer_mib:\n(?:    .*\n|\n)*", "", text)
    if "field display_hint not found" in errors:
        print("display_hint is not compared: this snmp_exporter does not support it")
        text = re.sub(r"(?m)^ +display_hint: .*\n", "", text)
    path.write_text(text)


@pytest.fixture(scope="module")
def exporters(module_testbed):
    address, config = start_agent(module_testbed), module_testbed.directory / "snmp.yml"
    write_config(config)
    ours = start_builtin(module_testbed, "snmp", {"config_file": str(config)}, DEVICE % address)
    theirs = start_upstream(module_testbed, UPSTREAM.path, f"--config.file={config}")
    theirs.url = theirs.url.replace("/metrics", "/snmp")
    return ours, theirs, address


@pytest.mark.parametrize("module", MODULES)
@pytest.mark.parametrize("auth", AUTHS)
def test_snmp_matches_upstream(exporters, auth, module):
    ours, theirs, address = exporters
    # Releases before 0.24 lack this label.
    assert_same(ours, theirs, KNOWN, ignored_label="module", target=address, module=module, auth=auth)
