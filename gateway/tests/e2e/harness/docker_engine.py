"""Runs a private Docker engine whose containers run programs from this machine.

It writes only to a temporary directory and does not change the network. Each image consists of a program and its
libraries, so nothing is downloaded.
"""

import http.client
import io
import json
import os
import shutil
import socket
import subprocess
import tarfile
import time
from typing import IO

PATIENCE = 60  # seconds


class CannotStart(Exception):
    """The engine cannot run on this machine."""


class Connection(http.client.HTTPConnection):
    """An HTTP connection to the engine's socket."""

    def __init__(self, path: str) -> None:
        super().__init__("engine", timeout=30)
        self.path = path

    def connect(self) -> None:
        """Connects to the socket."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(self.path)


class Engine:
    """A running engine."""

    def __init__(self, folder: str, log: IO[str]) -> None:
        if not shutil.which("dockerd"):
            raise CannotStart("dockerd is missing (Debian's package docker.io)")
        if os.getuid() != 0:
            raise CannotStart("dockerd wants to be root")
        self.socket = f"{folder}/docker.sock"
        # This stays mounted after the engine exits and would prevent removing the directory.
        self.namespace = f"{folder}/docker-exec/netns/default"
        command = [
            "dockerd",
            f"--host=unix://{self.socket}",
            f"--data-root={folder}/docker",
            f"--exec-root={folder}/docker-exec",
            f"--pidfile={folder}/docker.pid",
            "--bridge=none",
            "--iptables=false",
            "--ip6tables=false",
            "--storage-driver=vfs",
        ]
        self.running = subprocess.Popen(command, stdout=log, stderr=log)
        for _ in range(PATIENCE * 10):
            if self.running.poll() is not None:
                log.flush()
                with open(log.name, errors="replace") as file:
                    said = [line for line in file if "failed" in line or "rror" in line]
                raise CannotStart(f"dockerd ended: {(said or ['without a word'])[-1].strip()}")
            try:
                self.ask("GET", "/_ping")
                return
            except OSError:
                time.sleep(0.1)
        self.end()
        raise CannotStart(f"dockerd did not answer within {PATIENCE} s")

    def ask(self, method: str, path: str, body: str | bytes | None = None, kind: str = "application/json") -> bytes:
        """Sends a request and returns the response."""
        connection = Connection(self.socket)
        connection.request(method, path, body, {"Content-Type": kind})
        answer = connection.getresponse()
        text = answer.read()
        if answer.status >= 400:
            raise CannotStart(f"{method} {path}: {answer.status} {text.decode(errors='replace')}")
        return text

    def run(
        self,
        program: str,
        arguments: list[str],
        labels: dict[str, str],
        name: str = "check",
        limits: dict[str, int] | None = None,
    ) -> None:
        """Runs a local program in a container on the host network."""
        needed = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
        files = [program] + [word for word in needed.split() if word.startswith("/")]
        image = io.BytesIO()
        with tarfile.open(fileobj=image, mode="w", dereference=True) as archive:
            for file in files:
                archive.add(file)
        self.ask("POST", f"/images/create?fromSrc=-&repo={name}&tag=1", image.getvalue(), "application/x-tar")
        wish = {
            "Image": f"{name}:1",
            "Cmd": [program, *arguments],
            "Labels": labels,
            "HostConfig": {"NetworkMode": "host", **(limits or {})},
        }
        self.container = json.loads(self.ask("POST", f"/containers/create?name={name}", json.dumps(wish)))["Id"]
        self.ask("POST", f"/containers/{self.container}/start")

    def stop(self) -> None:
        """Stops the container that was started last."""
        self.ask("POST", f"/containers/{self.container}/stop?t=5")

    def end(self) -> None:
        """Stops the engine and its containers."""
        if self.running.poll() is None:
            self.running.terminate()
            try:
                self.running.wait(PATIENCE)
            except subprocess.TimeoutExpired:
                self.running.kill()
                self.running.wait()
        subprocess.run(["umount", self.namespace], stderr=subprocess.DEVNULL, check=False)
