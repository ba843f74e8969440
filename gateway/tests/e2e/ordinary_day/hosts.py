"""Hosts with their own ports, name and /var/log, so that the example files run with their own addresses and paths."""

import ipaddress
from pathlib import Path

from e2e.harness import Testbed
from e2e.kubernetes.cluster import BRIDGE, HOST, configure_network, create_bridge

POD_NETWORK = ipaddress.ip_network("198.18.0.0/16")
# The arguments are the host's name and its /var/log.
HOST_SETUP = (
    'hostname "$0" && mount --bind "$1" /var/log && mount -t sysfs none /sys && touch ready && exec sleep infinity'
)


def create_site_network(testbed: Testbed) -> None:
    """Gives the suite's own namespace the address HOST and the addresses of all pods."""
    create_bridge(testbed)
    configure_network(f"route add local {POD_NETWORK} dev lo")


def replace_file(path: Path, text: str) -> None:
    draft = path.with_name(f".{path.name}")
    draft.write_text(text)
    draft.replace(path)


class Host:
    """`prefix` runs a command on this host, in its directory."""

    def __init__(self, testbed: Testbed, name: str, number: int) -> None:
        self.name, self.address = name, str(ipaddress.ip_address(HOST) + number)
        self.directory = testbed.directory / name
        self.var_log = self.directory / "var-log"
        self.var_log.mkdir(parents=True)

        command = ["unshare", "--net", "--uts", "--mount", "sh", "-c", HOST_SETUP, name, self.var_log]
        pid = testbed.process(*command, cwd=self.directory, ready=(self.directory / "ready").exists).pid
        self.prefix = ("nsenter", f"--target={pid}", "--net", "--uts", "--mount", "--wd")
        configure_network(f"link add name {name} up master {BRIDGE} type veth peer name eth0 netns {pid}")
        configure_network(
            "link set lo up",
            f"address add {self.address}/24 dev eth0",
            "link set eth0 up",
            f"route add {POD_NETWORK} via {HOST}",
            prefix=self.prefix,
        )
