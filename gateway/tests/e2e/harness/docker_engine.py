"""Runs a private Docker engine whose containers run programs from this host.

It writes only to a temporary directory and does not change the network. Each image consists of a program and its
libraries, so nothing is downloaded. A suite that uses it needs "root" and "dockerd".
"""

import contextlib
import http.client
import io
import json
import socket
import subprocess
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from .process import run
from .testbed import Testbed
from .waiting import wait_until


class EngineError(Exception):
    """The engine or a container cannot run on this host."""


class Engine:
    """Runs until the testbed ends. Its files are in `directory`, which defaults to that of the testbed."""

    def __init__(self, testbed: Testbed, directory: Path | str | None = None) -> None:
        directory = directory or testbed.directory
        self.socket = f"{directory}/docker.sock"
        # This stays mounted after the engine exits and would prevent removing the directory.
        testbed.callback(run, "umount", f"{directory}/docker-exec/netns/default", check=False)
        self.process = testbed.process(
            "dockerd",
            f"--host=unix://{self.socket}",
            f"--data-root={directory}/docker",
            f"--exec-root={directory}/docker-exec",
            f"--pidfile={directory}/docker.pid",
            "--bridge=none",
            "--iptables=false",
            "--ip6tables=false",
            "--storage-driver=vfs",
        )
        testbed.callback(self.end)
        wait_until(lambda: not self.process.is_running() or self.request("GET", "/_ping"), "dockerd responds")
        if not self.process.is_running():
            raise EngineError(f"dockerd exited: {self.process.output()[-500:]}")

    def request(self, method: str, path: str, body: str | bytes | None = None, kind: str = "application/json") -> bytes:
        with contextlib.closing(http.client.HTTPConnection("engine")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(self.socket)
            connection.request(method, path, body, {"Content-Type": kind})
            response = connection.getresponse()
            content = response.read()
        if response.status >= 400:
            raise EngineError(f"{method} {path}: {response.status} {content.decode(errors='replace')}")
        return content

    def run(
        self,
        program: str,
        arguments: Sequence[str],
        labels: Mapping[str, str],
        name: str = "check",
        limits: Mapping[str, int] | None = None,
    ) -> None:
        """Runs a local program in a container on the host network."""
        libraries = [word for word in run("ldd", program, check=False).stdout.split() if word.startswith("/")]
        image = io.BytesIO()
        with tarfile.open(fileobj=image, mode="w", dereference=True) as archive:
            for file in program, *libraries:
                archive.add(file)
        self.request("POST", f"/images/create?fromSrc=-&repo={name}&tag=1", image.getvalue(), "application/x-tar")
        host_config = {"NetworkMode": "host", **(limits or {})}
        config = {"Image": f"{name}:1", "Cmd": [program, *arguments], "Labels": labels, "HostConfig": host_config}
        self.container = json.loads(self.request("POST", f"/containers/create?name={name}", json.dumps(config)))["Id"]
        self.request("POST", f"/containers/{self.container}/start")

    def stop(self) -> None:
        """Stops the container that was started last."""
        self.request("POST", f"/containers/{self.container}/stop?t=5")

    def end(self) -> None:
        """Stops the engine with SIGTERM, because its containers would outlive a kill."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.stop(60)
