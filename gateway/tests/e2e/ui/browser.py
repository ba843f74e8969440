"""Controls headless Chromium through the DevTools protocol over a pipe."""

import base64
import json
import os
import select
import time
from pathlib import Path

from e2e.harness import REPOSITORY, Tool, wait_until

NODE_PACKAGES = Tool.npm("ui", Path(__file__).with_name("package.json"))
TIMEOUT = 20  # seconds

FLAGS = [
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--remote-debugging-pipe",
]


class ProtocolError(OSError):
    """A DevTools command failed. `wait_until` retries it, because a form submission can destroy its context."""


class Browser:
    def __init__(self, testbed):
        commands, self.commands = os.pipe()
        self.responses, responses = os.pipe()
        testbed.callback(os.close, self.commands)
        testbed.callback(os.close, self.responses)
        # The protocol uses file descriptors 3 and 4.
        shell = ["bash", "-c", f'exec "$@" 3<&{commands} 4>&{responses}', "-"]
        command = [*shell, "chromium", *FLAGS, f"--user-data-dir={testbed.directory}/chromium"]
        process = testbed.process(*command, name="chromium", pass_fds=(commands, responses))
        # A killed browser leaves temporary files.
        testbed.callback(process.stop, TIMEOUT)
        os.close(commands)
        os.close(responses)
        self.last_id, self.buffer, self.events = 0, b"", []

    def call(self, method, session=None, **parameters):
        self.last_id += 1
        message = {"id": self.last_id, "method": method, "params": parameters}
        if session:
            message["sessionId"] = session
        os.write(self.commands, json.dumps(message).encode() + b"\0")
        deadline = time.monotonic() + TIMEOUT
        while (response := self.read(method, deadline)).get("id") != self.last_id:
            self.events.append(response)
        if "error" in response:
            raise ProtocolError(f"{method}: {response['error']}")
        return response["result"]

    def read(self, awaited, deadline):
        while b"\0" not in self.buffer:
            seconds = deadline - time.monotonic()
            assert seconds > 0 and select.select([self.responses], [], [], seconds)[0], f"{awaited} timed out"
            chunk = os.read(self.responses, 1 << 20)
            assert chunk, "the browser has exited"
            self.buffer += chunk
        message, self.buffer = self.buffer.split(b"\0", 1)
        return json.loads(message)


class Page:
    """A tab that records its errors and requests."""

    def __init__(self, browser):
        self.browser = browser
        target = browser.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = browser.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ["Page", "Runtime", "Log", "Network"]:
            self.call(f"{domain}.enable")
        self.errors, self.requested_urls, self.bytes = [], [], 0

    def call(self, method, **parameters):
        return self.browser.call(method, self.session, **parameters)

    def set_screen(self, width, dark=False):
        metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 600}
        self.call("Emulation.setDeviceMetricsOverride", **metrics)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.call("Emulation.setEmulatedMedia", features=[scheme])

    def open(self, url):
        """Navigates to `url` and waits until the page has loaded."""
        # Discard the load event of an earlier form submission.
        self.process_events()
        self.errors, self.requested_urls, self.bytes = [], [], 0
        self.call("Page.navigate", url=url)
        deadline = time.monotonic() + TIMEOUT
        while "Page.loadEventFired" not in self.process_events():
            self.browser.events.append(self.browser.read(f"loading {url}", deadline))

    def process_events(self):
        """Returns the names of the events."""
        events, self.browser.events = self.browser.events, []
        for event in events:
            method, parameters = event.get("method"), event.get("params", {})
            if method == "Network.requestWillBeSent":
                self.requested_urls.append(parameters["request"]["url"])
            elif method == "Network.loadingFinished":
                self.bytes += parameters["encodedDataLength"]
            elif method == "Runtime.exceptionThrown":
                self.errors.append(parameters["exceptionDetails"].get("exception", {}).get("description", "exception"))
            elif method == "Runtime.consoleAPICalled" and parameters["type"] in ("error", "warning"):
                self.errors.append(str(parameters["args"]))
            elif method == "Log.entryAdded" and parameters["entry"]["level"] in ("error", "warning"):
                self.errors.append(f"{parameters['entry']['text']} {parameters['entry'].get('url', '')}")
        return [event.get("method") for event in events]

    def run(self, script):
        """Returns the value of an expression in the page."""
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in result, script[:1000]
        return result["result"].get("value")

    def until(self, script, seconds=TIMEOUT):
        """Waits until an expression is true in a fully loaded page."""
        loaded = f"document.readyState === 'complete' && ({script})"
        wait_until(
            lambda: self.run(loaded), script, seconds, details=lambda: self.run("document.body.innerText")[:2000]
        )

    def screenshot(self, name):
        if directory := os.environ.get("PICTURES"):
            path = REPOSITORY / directory / f"{name}.png"
            path.parent.mkdir(parents=True, exist_ok=True)
            self.call("Page.bringToFront")
            path.write_bytes(base64.b64decode(self.call("Page.captureScreenshot", format="png")["data"]))
