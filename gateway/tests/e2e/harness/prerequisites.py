"""Checks and installs the prerequisites that `needs` markers name."""

import glob
import os
import shutil
import subprocess
from collections.abc import Iterable

import pytest
from filelock import FileLock

from .tools import TOOLS, Tool

# Every other program is in the Debian package of the same name.
DEBIAN_PACKAGES = {
    "aarch64-linux-gnu-g++": "g++-aarch64-linux-gnu",
    "apache2": "apache2-bin",
    "cc": "gcc",
    "dnsmasq": "dnsmasq-base",
    "dockerd": "docker.io",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "mariadbd": "mariadb-server",
    "mkfs.ext4": "e2fsprogs",
    "mvn": "maven",
    "objcopy": "binutils",
    "qemu-aarch64": "qemu-user",
    "qemu-system-x86_64": "qemu-system-x86",
    "ss": "iproute2",
    "tc": "iproute2",
}
# Packages that have no program on the PATH.
FILES = {"postgresql": "/usr/lib/postgresql/*/bin/initdb", "zookeeper": "/usr/share/java/zookeeper.jar"}
MANUAL_FIXES = {
    "apt-get": "run it on Debian",
    "go": "see https://go.dev/dl",
    "micromamba": "see https://mamba.readthedocs.io",
    "npm": "see https://nodejs.org",
    "root": "run it as root on a disposable host",
    "rustup": "see https://rustup.rs",
}


def is_present(need: str) -> bool:
    if need == "root":
        return os.geteuid() == 0
    return bool(glob.glob(FILES[need]) if need in FILES else shutil.which(need))


def install(needs: Iterable[str | Tool]) -> None:
    """Installs Debian packages as root, and tools. Otherwise fails, and names everything that is missing."""
    tools = {need.name: need for need in needs if isinstance(need, Tool)}
    programs = {need for need in needs if isinstance(need, str)}.union(*(tool.needs for tool in tools.values()))
    missing = sorted(need for need in programs if not is_present(need))
    packages = {need: DEBIAN_PACKAGES.get(need, need) for need in missing if need not in MANUAL_FIXES}

    if len(packages) < len(missing) or packages and not (is_present("root") and is_present("apt-get")):
        fixes = MANUAL_FIXES | {need: f"sudo apt-get install {package}" for need, package in packages.items()}
        pytest.exit("".join(f"\nthe suite needs {need}: {fixes[need]}" for need in missing), returncode=1)
    if packages:
        print("installing", *packages.values(), flush=True)
        options = {"env": os.environ | {"DEBIAN_FRONTEND": "noninteractive"}, "stdout": subprocess.DEVNULL}
        with FileLock(TOOLS / "apt.lock"):
            for command in ["update"], ["install", "--yes", "--no-install-recommends", *packages.values()]:
                subprocess.run(["apt-get", "-qq", *command], check=True, **options)
    for tool in tools.values():
        tool.install()
