"""Starts Corten and servers on loopback for the duration of a test."""

import os
import socket
import subprocess
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Callable
from pathlib import Path

from ports import free_ports


def free_port() -> int:
    """Returns an unused port."""
    return free_ports(1)[0]


def get(url: str) -> str:
    """Returns the body of a response."""
    with urllib.request.urlopen(url, timeout=60) as response:
        return response.read().decode()


class ProcessTest(unittest.TestCase):
    """A test with a temporary directory and child processes."""

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.log = self.directory / "output.log"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "AWS_EC2_METADATA_DISABLED": "true"}

    def start(self, port: int, *command: str, **variables: str) -> subprocess.Popen[bytes]:
        """Starts a process and waits until it listens on `port`."""
        with self.log.open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory, env=self.environment | variables)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

        def listens() -> bool:
            self.assertIsNone(process.poll(), self.log.read_text())
            socket.create_connection(("127.0.0.1", port)).close()
            return True

        # OpenSearch needs minutes to start on a busy host.
        self.wait_until(listens, f"a listener on port {port}", seconds=300)
        return process

    def corten(self, config: str, *extra_flags: str, **variables: str) -> str:
        """Starts Corten and returns its URL."""
        port = free_port()
        (self.directory / f"{port}.alloy").write_text(config)
        flags = f"--storage.path={port}", f"--server.http.listen-addr=127.0.0.1:{port}"
        self.start(port, os.environ["CORTEN"], "run", f"{port}.alloy", *flags, *extra_flags, **variables)
        return f"http://127.0.0.1:{port}"

    def wait_until(self, condition: Callable[[], object], what: str = "a condition", seconds: int = 90) -> None:
        """Polls a condition. A connection error counts as false."""
        deadline, last_error = time.monotonic() + seconds, None
        while time.monotonic() < deadline:
            try:
                if condition():
                    return
            except OSError as error:
                last_error = error
            time.sleep(0.5)
        self.fail(f"timed out waiting for {what} (last error: {last_error})\n{self.log.read_text()[-3000:]}")
