"""Controls headless Chromium through the DevTools protocol over a pipe. Requires only the standard library."""

import base64
import contextlib
import json
import os
import select
import subprocess
import tempfile
import time

PATIENCE = 20  # seconds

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


class ProtocolError(SystemExit):
    """The browser returned an error for a DevTools command."""


class Browser:
    def __init__(self, program):
        self.folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        commands, self.commands = os.pipe()
        self.answers, answers = os.pipe()
        # The protocol uses file descriptors 3 and 4.
        shell = f'exec "$@" 3<&{commands} 4>&{answers}'
        command = ["bash", "-c", shell, "browser", program, *FLAGS, f"--user-data-dir={self.folder.name}"]
        self.process = subprocess.Popen(
            command, pass_fds=(commands, answers), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        os.close(commands)
        os.close(answers)
        self.number, self.rest, self.events = 0, b"", []

    def close(self):
        self.process.terminate()
        self.process.wait(PATIENCE)
        self.folder.cleanup()

    def call(self, method, session=None, **parameters):
        self.number += 1
        message = {"id": self.number, "method": method, "params": parameters}
        if session:
            message["sessionId"] = session
        os.write(self.commands, json.dumps(message).encode() + b"\0")
        deadline = time.monotonic() + PATIENCE
        while True:
            answer = self.read(deadline)
            if answer is None:
                raise SystemExit(f"the browser does not answer {method}")
            if answer.get("id") == self.number:
                if "error" in answer:
                    raise ProtocolError(f"{method}: {answer['error']}")
                return answer["result"]
            self.events.append(answer)

    def read(self, deadline):
        """Returns the next message, or None at the deadline."""
        while b"\0" not in self.rest:
            left = deadline - time.monotonic()
            if left <= 0 or not select.select([self.answers], [], [], left)[0]:
                return None
            part = os.read(self.answers, 1 << 20)
            if not part:
                raise SystemExit("the browser has ended")
            self.rest += part
        message, self.rest = self.rest.split(b"\0", 1)
        return json.loads(message)


class Page:
    """A tab that records its errors and requests."""

    def __init__(self, browser):
        self.browser = browser
        target = browser.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = browser.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ["Page", "Runtime", "Log", "Network"]:
            self.call(f"{domain}.enable")
        self.faults, self.asked, self.bytes = [], [], 0

    def call(self, method, **parameters):
        return self.browser.call(method, self.session, **parameters)

    def show(self, width, height, dark=False):
        self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.call("Emulation.setEmulatedMedia", features=[scheme])

    def open(self, url):
        """Navigates to `url` and waits until the page has loaded."""
        # Discard the load event of an earlier form submission.
        self.note()
        self.faults, self.asked, self.bytes = [], [], 0
        self.call("Page.navigate", url=url)
        self.wait("Page.loadEventFired")

    def wait(self, method):
        deadline = time.monotonic() + PATIENCE
        while not self.note(method):
            message = self.browser.read(deadline)
            if message is None:
                raise SystemExit(f"the page does not come to {method}")
            self.browser.events.append(message)

    def note(self, awaited=None):
        """Processes pending events and returns whether `awaited` was among them."""
        events, self.browser.events = self.browser.events, []
        has_come = False
        for event in events:
            method, parameters = event.get("method"), event.get("params", {})
            has_come |= method == awaited
            if method == "Network.requestWillBeSent":
                self.asked.append(parameters["request"]["url"])
            elif method == "Network.loadingFinished":
                self.bytes += parameters["encodedDataLength"]
            elif method == "Runtime.exceptionThrown":
                self.faults.append(parameters["exceptionDetails"].get("exception", {}).get("description", "exception"))
            elif method == "Runtime.consoleAPICalled" and parameters["type"] in ("error", "warning"):
                self.faults.append(str(parameters["args"]))
            elif method == "Log.entryAdded" and parameters["entry"]["level"] in ("error", "warning"):
                self.faults.append(f"{parameters['entry']['text']} {parameters['entry'].get('url', '')}")
        return has_come

    def run(self, script):
        """The value of an expression in the page."""
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in result:
            raise SystemExit(f"{script}: {result['exceptionDetails']}")
        return result["result"].get("value")

    def poll(self, script, seconds):
        """Returns whether an expression becomes true in a fully loaded page within `seconds`."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            # A form submission can destroy the execution context during the call.
            with contextlib.suppress(ProtocolError):
                if self.run(f"document.readyState === 'complete' && ({script})"):
                    return True
            time.sleep(0.1)
        return False

    def until(self, script):
        if not self.poll(script, PATIENCE):
            raise SystemExit(f"never true: {script}\n{self.run('document.body.innerText')[:2000]}")

    def picture(self, path):
        data = self.call("Page.captureScreenshot", format="png")["data"]
        with open(path, "wb") as file:
            file.write(base64.b64decode(data))
