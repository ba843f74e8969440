"""Hosts with their own ports, name and /var/log, so that the example files run with their own addresses and paths."""

import ipaddress
import os
import subprocess
from pathlib import Path

from kubernetes.cluster import HOST

POD_NETWORK = ipaddress.ip_network("198.18.0.0/16")


def configure_network(*commands: str, prefix: tuple[str, ...] = ()) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def create_bridge() -> None:
    """Gives the suite's own namespace the address HOST and the addresses of all pods."""
    if os.getpid() != 1:
        raise SystemExit("the suite needs its own namespaces; start it with make")
    configure_network(
        "link set lo up",
        # Without a fixed MAC address, the bridge changes it when a host joins.
        "link add name site address 02:00:00:00:00:01 type bridge",
        f"address add {HOST}/24 dev site",
        "link set site up",
        f"route add local {POD_NETWORK} dev lo",
    )


def replace_file(path: Path, text: str) -> None:
    draft = path.with_name(f".{path.name}")
    draft.write_text(text)
    draft.replace(path)


class Host:
    """`prefix` runs a command on this host, in its directory."""

    def __init__(self, parent: Path, name: str, number: int) -> None:
        self.name, self.address = name, str(ipaddress.ip_address(HOST) + number)
        self.directory = parent / name
        self.var_log = self.directory / "var-log"
        self.var_log.mkdir(parents=True)

        script = 'hostname "$0" && mount --bind "$1" /var/log && mount -t sysfs none /sys && echo && exec sleep infinity'
        command = ["unshare", "--net", "--uts", "--mount", "sh", "-c", script, name, self.var_log]
        self.holder = subprocess.Popen(command, stdout=subprocess.PIPE, cwd=self.directory)
        if not self.holder.stdout.readline():
            raise SystemExit(f"failed to create the namespaces of {name}")
        self.prefix = ("nsenter", f"--target={self.holder.pid}", "--net", "--uts", "--mount", "--wd")

        configure_network(
            f"link add name {name} type veth peer name eth0 netns {self.holder.pid}",
            f"link set {name} master site up",
        )
        configure_network(
            "link set lo up",
            f"address add {self.address}/24 dev eth0",
            "link set eth0 up",
            f"route add {POD_NETWORK} via {HOST}",
            prefix=self.prefix,
        )
