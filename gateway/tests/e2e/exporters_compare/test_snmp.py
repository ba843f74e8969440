"""Compares snmp_exporter with Corten on the same SNMP agent.

Usage: PYTHONPATH=gateway/tests/e2e snmp.py CORTEN EXPORTER SNMPD [FILE]

The arguments are the paths of corten, snmp_exporter, snmpd and an `snmp.yml`. Without FILE, both use the built-in
modules. Exits with 0 if all differences are known.
"""

import json
import re
import subprocess
import sys
import tempfile
import urllib.parse
from contextlib import ExitStack
from itertools import product
from pathlib import Path

from expositions import Exposition, differences, free_port, scrape, tell
from program import corten, original, started

BUILT_IN = Path(__file__).parents[3] / "libs/collectors/src/snmp/modules.yml"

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
PASSWORDS = ("signed with this", "hidden with this")

# Known differences and their reasons.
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


def credentials() -> dict[str, dict[str, object]]:
    """A community for the versions that have them, and a user for each pair of protocols."""
    signing, hiding = PASSWORDS
    auths: dict[str, dict[str, object]] = {
        "v1": {"version": 1, "community": "secret"},
        "v2": {"version": 2, "community": "secret"},
        "signed": {
            "version": 3,
            "username": "userMD5",
            "security_level": "authNoPriv",
            "auth_protocol": "MD5",
            "password": signing,
        },
    }
    for name, _, hidden, _ in USERS:
        auths[name] = {
            "version": 3,
            "username": f"user{name}",
            "security_level": "authPriv",
            "auth_protocol": name,
            "password": signing,
            "priv_protocol": hidden,
            "priv_password": hiding,
        }
    return auths


def agent(port: int) -> str:
    """The configuration of snmpd."""
    signing, hiding = PASSWORDS
    lines = [f"agentaddress udp:127.0.0.1:{port}", "rocommunity secret 127.0.0.1", "sysLocation rack 7"]
    for name, said in (("heat", "41.5 C"), ("date", "2024-02-29 12:30:01"), ("hot", "a hot one")):
        lines.append(f'extend {name} /bin/echo "{said}"')
    for name, signed, _, hidden in USERS:
        lines.append(f'createUser user{name} {signed} "{signing}" {hidden} "{hiding}"')
        lines.append(f"rouser user{name} auth")
    return "\n".join(lines) + "\n"


def without_modules(found: Exposition) -> Exposition:
    """Removes the label `module`, which was added in release 0.24."""
    values = {
        (name, frozenset(label for label in labels if label[0] != "module")): value
        for (name, labels), value in found.values.items()
    }
    return Exposition(found.types, values)


def remove_unsupported_fields(file: Path, exporter: str) -> None:
    """Removes the fields that snmp_exporter 0.29 cannot parse, if this exporter rejects them."""
    errors = subprocess.run([exporter, "--dry-run", f"--config.file={file}"], capture_output=True, text=True, check=False).stderr
    text = file.read_text()
    if "field enum_values not found" in errors:
        # Only this module has enum_values in a lookup, and it is not in MODULES.
        text = re.sub(r"(?m)^  printer_mib:\n(?:    .*\n|\n)*", "", text)
    if "field display_hint not found" in errors:
        print("display_hint is not compared: this snmp_exporter does not support it")
        text = re.sub(r"(?m)^ +display_hint: .*\n", "", text)
    file.write_text(text)


def main(program: str, exporter: str, snmpd: str, modules: str = str(BUILT_IN)) -> int:
    """Runs the comparison and prints the differences."""
    port, failed = free_port(), 0
    address = f"127.0.0.1:{port}"
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        file = Path(folder, "snmp.yml")
        Path(folder, "snmpd.conf").write_text(agent(port))
        # Replace the file's credentials. JSON is valid YAML and fits on one line.
        text = re.sub(r"^auths:\n(?:[ #].*\n|\n)*", "", Path(modules).read_text(), flags=re.MULTILINE)
        file.write_text(f"auths: {json.dumps(credentials())}\n{text}{SPECIAL}")
        remove_unsupported_fields(file, exporter)
        flags = ("-f", "-Lo", "-C", "-c", f"{folder}/snmpd.conf", "-p", f"{folder}/pid")
        stack.enter_context(started(snmpd, *flags, environment={"SNMP_PERSISTENT_DIR": folder, "MIBS": ""}))
        ours = stack.enter_context(corten(program, "snmp", {"config_file": str(file)}, DEVICE % address))
        theirs = stack.enter_context(original(exporter, f"--config.file={file}"))
        asked = theirs.url.replace("/metrics", "/snmp")
        for auth, module in product(credentials(), MODULES):
            query = urllib.parse.urlencode({"target": address, "module": module, "auth": auth})
            before, there, after = (without_modules(scrape(f"{url}?{query}")) for url in (ours.url, asked, ours.url))
            print(f"{auth} {module}: ", end="")
            failed |= tell(differences(there, before, after), KNOWN, there)
    return failed


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
