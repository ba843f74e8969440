"""Runs programs and sends HTTP requests, without the caller's credentials and proxies."""

import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

import psutil
import pytest
import requests

from .waiting import wait_until

INHERITED_VARIABLES = ("HOME", "JAVA_HOME", "LANG", "PATH", "TMPDIR")


def environment_with(variables: Mapping[str, object] | None = None) -> dict[str, str]:
    inherited = {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}
    return inherited | {name: str(value) for name, value in (variables or {}).items()}


def run(
    *command: object, environment: Mapping[str, object] | None = None, check: bool = True, **options: Any
) -> subprocess.CompletedProcess:
    """Runs a command to its end, and captures its output as text. `options` are those of `subprocess.run`."""
    options = {"capture_output": True, "text": True, "timeout": 300} | options
    result = subprocess.run(list(map(str, command)), env=environment_with(environment), check=False, **options)
    assert not check or result.returncode == 0, f"{result.args} failed:\n{result.stdout}\n{result.stderr}"
    return result


def http(url: str, data: Any = None, *, method: str = "", check: bool = True, **options: Any) -> requests.Response:
    """Sends a GET, or a POST if there is a body, on a new connection. `options` are those of `requests`.

    A failed connection raises an OSError. With `check`, so does a status of 400 or more.
    """
    method = method or ("GET" if data is None and "json" not in options else "POST")
    with requests.Session() as session:
        session.trust_env = False
        response = session.request(method, url, data=data, **{"timeout": 30} | options)
    if check and not response.ok:
        raise requests.HTTPError(f"{method} {url}: {response.status_code} {response.text[:500]}", response=response)
    return response


class Process:
    """A program that can be stopped and started again. Changes to its attributes apply at the next start.

    `ready` is a loopback port that accepts connections, a URL that responds with success, or a condition.
    `options` are those of `subprocess.Popen`.
    """

    def __init__(
        self,
        command: Sequence[object],
        log: Path,
        *,
        ready: int | str | Callable[[], object] | None = None,
        environment: Mapping[str, object] | None = None,
        start_seconds: float = 120,
        **options: Any,
    ) -> None:
        self.command, self.log, self.ready, self.start_seconds = list(command), log, ready, start_seconds
        self.environment, self.options = dict(environment or {}), options
        self.popen: subprocess.Popen | None = None

    @property
    def name(self) -> str:
        return self.log.stem

    @property
    def pid(self) -> int:
        return self.popen.pid

    def command_line(self) -> list[object]:
        return self.command

    def start(self, *, wait: bool = True) -> Self:
        assert not self.is_running(), f"{self.name} is already running"
        with self.log.open("ab") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "cwd": self.log.parent} | self.options
            command = list(map(str, self.command_line()))
            self.popen = subprocess.Popen(command, env=environment_with(self.environment), process_group=0, **options)
        if wait and self.ready:
            self.wait_until_ready()
        return self

    def wait_until_ready(self) -> None:
        def is_ready() -> object:
            if not self.is_running():
                pytest.fail(f"{self.name} exited with {self.popen.returncode}:\n{self.output()[-2000:]}")
            if isinstance(self.ready, int):
                with socket.create_connection(("127.0.0.1", self.ready), timeout=5):
                    return True
            return http(self.ready, timeout=5) if isinstance(self.ready, str) else self.ready()

        wait_until(is_ready, f"{self.name} is ready", self.start_seconds)

    def is_running(self) -> bool:
        return self.popen is not None and self.popen.poll() is None

    def send_signal(self, number: int) -> None:
        self.popen.send_signal(number)

    def wait(self, seconds: float = 120) -> int:
        """Returns the exit code."""
        return self.popen.wait(seconds)

    def stop(self, seconds: float = 120) -> int:
        """Sends SIGTERM, and returns the exit code."""
        self.popen.terminate()
        return self.wait(seconds)

    def kill(self) -> None:
        """Kills the program and its children, unless it has exited."""
        if self.is_running():
            os.killpg(self.pid, signal.SIGKILL)
            self.popen.wait()

    def close(self) -> None:
        """Also kills the children of a program that has exited."""
        if self.popen:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
            self.popen.wait()

    def output(self) -> str:
        """The standard output and error of all runs."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def cpu_seconds(self) -> float:
        times = psutil.Process(self.pid).cpu_times()
        return times.user + times.system
