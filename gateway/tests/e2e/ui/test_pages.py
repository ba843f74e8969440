"""Opens every UI page of a gateway that has a rejecting backend, an unreachable backend, hostile labels and
secrets.

A page fails if it logs a console error, makes an external request, contains a secret or exceeds the size limit.

Usage: check.py CORTEN CHROMIUM AXE [FOLDER FOR SCREENSHOTS]
"""

import http.server
import io
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import zipfile
from collections.abc import Callable

from browser import Browser, Page
from ports import free_ports

PATIENCE = 60  # seconds
CANARY = "CANARY"
WEIGHT = 100_000  # bytes of a page with all that it needs
HOSTILE = "</td><script>alert('log line')</script>"

PAGES = {
    "overview": "/",
    "pipeline": "/graph",
    "module": "/graph/pipe.traces",
    "component": "/component/prometheus.scrape.shop",
    "inside": "/component/pipe.traces/otelcol.exporter.otlphttp.tempo",
    "destination": "/component/prometheus.remote_write.mimir",
    "reference": "/reference/prometheus.relabel",
    "queues": "/queues",
    "manage": "/queues/manage?component=otelcol.exporter.otlphttp.loki&signal=logs&tenant=",
    "choice": "/live",
    "live": "/live/otelcol.receiver.otlp.apps",
    "targets": "/live/discovery.relabel.shop",
    "try": "/try/prometheus.relabel.trim",
    "missing": "/missing?q=10.0.4.3",
    "down": "/missing?q=shop-1",
    "trace": "/missing?q=" + "a" * 32,
    "cost": "/cost",
    "tenants": "/tenants",
    "fleet": "/fleet",
    "cluster": "/clustering",
    "remote": "/remotecfg",
}

# API paths, which must not reveal secrets either.
OTHERS = [
    "/metrics",
    "/api/v0/web/components",
    "/api/v0/web/components/prometheus.remote_write.mimir",
    "/api/v0/web/components/prometheus.scrape.shop",
    "/api/v0/web/components/otelcol.exporter.otlphttp.loki",
    "/api/v0/dead-letters",
]


def free(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


class Backend(http.server.BaseHTTPRequestHandler):
    """Accepts all requests except those to /refuse."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        refuses = self.path.startswith("/refuse")
        body = b"entry too old <b>for</b> stream" if refuses else b""
        self.send_response(400 if refuses else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def attribute(name, value):
    return {"key": name, "value": {"stringValue": value}}


def send(otlp):
    """Sends a log line and a trace."""
    resource = {"attributes": [attribute("service.name", "shop")]}
    now = time.time_ns()
    line = {"timeUnixNano": str(now), "severityText": "WARN", "body": {"stringValue": HOSTILE}}
    spans = []
    for number, (name, parent, start, length) in enumerate(
        [(HOSTILE, 0, 0, 90), ("GET /cart", 1, 5, 60), ("SELECT cart", 2, 12, 30), ("POST /pay", 1, 70, 18)], 1
    ):
        spans.append({
            "traceId": "a" * 32, "spanId": f"{number:016x}", "parentSpanId": f"{parent:016x}" if parent else "",
            "name": name, "attributes": [attribute("step", str(number))], "status": {"code": 2 if number == 4 else 0},
            "startTimeUnixNano": str(now + start * 10**6), "endTimeUnixNano": str(now + (start + length) * 10**6),
        })
    for path, body in {
        "logs": {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [line]}]}]},
        "traces": {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]},
    }.items():
        request = urllib.request.Request(f"http://{otlp}/v1/{path}", json.dumps(body).encode())
        request.add_header("Content-Type", "application/json")
        urllib.request.urlopen(request, timeout=10).read()


def message(*fields):
    """Encodes a protobuf message from (field number, value) pairs."""
    def number(value):
        low = [value >> shift & 127 for shift in range(0, max(value.bit_length(), 1), 7)]
        return bytes(part | 128 for part in low[:-1]) + bytes(low[-1:])

    encoded = b""
    for field, value in fields:
        if isinstance(value, int):
            encoded += number(field << 3) + number(value)
        else:
            encoded += number(field << 3 | 2) + number(len(value)) + value
    return encoded


def profile(address):
    """Sends a profile with 10 ms of samples."""
    texts = ["", "cpu", "nanoseconds", "main", HOSTILE, "write"]
    functions = [(5, message((1, number), (2, number + 2))) for number in (1, 2, 3)]
    locations = [(4, message((1, number), (4, message((1, number))))) for number in (1, 2, 3)]
    stacks = [([2, 1], 6 * 10**6), ([3, 1], 3 * 10**6), ([1], 10**6)]
    samples = [(2, message(*[(1, location) for location in stack], (2, value))) for stack, value in stacks]
    body = message((1, message((1, 1), (2, 2))), *samples, *locations, *functions, *[(6, text.encode()) for text in texts])
    now = int(time.time())
    path = f"/ingest?name=shop%7Bregion%3Deu%7D&format=pprof&from={now - 10}&until={now}"
    urllib.request.urlopen(urllib.request.Request(f"http://{address}{path}", body), timeout=10).read()


def get(admin, path):
    with urllib.request.urlopen(f"http://{admin}{path}", timeout=10) as answer:
        return answer.read().decode()


def bundle(admin):
    """Returns the complete contents of the support bundle."""
    with urllib.request.urlopen(f"http://{admin}/-/support?duration=1", timeout=20) as answer:
        archive = zipfile.ZipFile(io.BytesIO(answer.read()))
    return "".join(archive.read(name).decode() for name in archive.namelist())


def wait(what, condition):
    for _ in range(PATIENCE * 10):
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.1)
    raise SystemExit(f"not within {PATIENCE} seconds: {what}")


def look(page, origin, name, path, faults):
    """Opens a page and records its problems."""
    page.open(origin + path)
    page.run("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    text = page.run("document.documentElement.outerHTML")
    paint = page.run("(performance.getEntriesByName('first-contentful-paint')[0] || {}).startTime || 0")
    page.note()
    print(f"{name:12} {page.bytes / 1000:6.1f} kB, painted after {paint:4.0f} ms")
    faults += [f"{name}: {fault}" for fault in page.faults]
    faults += [f"{name} asks for {url}" for url in page.asked if not url.startswith(origin + "/")]
    if CANARY in text:
        at = text.index(CANARY)
        faults.append(f"{name} shows a secret: {text[max(0, at - 100) : at + 20]}")
    if page.bytes > WEIGHT:
        faults.append(f"{name} weighs {page.bytes} bytes")
    if page.run("document.querySelectorAll('script').length") != 1:
        faults.append(f"{name} has scripts that are not its own")


def audit(page, name, axe, faults):
    """Records accessibility problems for users with low vision or without a mouse."""
    page.run(axe + "; 0")
    found = page.run("axe.run().then((found) => found.violations.map((one) => "
                     "`${one.help}: ${one.nodes.map((node) => node.html.slice(0, 200)).slice(0, 3).join(' ')}`))")
    faults += [f"{name}: {fault}" for fault in found]


def type_into(page, selector, text):
    page.run(f"(() => {{ const box = document.querySelector({json.dumps(selector)}); box.value = {json.dumps(text)}; "
             "box.dispatchEvent(new Event('input', { bubbles: true })); })()")


def stream(page, url, send_data, condition):
    """Opens a live view and sends data. The view misses data sent before it subscribes, so that is sent again."""
    for delay in (0.5, 5):
        page.open(url)
        time.sleep(delay)
        send_data()
        if page.poll(condition, 10):
            return
    page.until(condition)


def watch(page, origin, otlp, profiles, see):
    """Tests the live view and its filters with traces, logs, samples and profiles."""
    shown = "[...document.querySelectorAll('#batches > li')].filter((batch) => !batch.hidden)"
    has_batches = f"{shown}.length === 2 && document.querySelectorAll('svg.span').length === 4"
    stream(page, origin + "/live/otelcol.receiver.otlp.apps", lambda: send(otlp), has_batches)
    page.run("document.querySelector('#batches').textContent.includes('alert(')") or sys.exit("a line is not there")
    page.run("document.querySelector('#batches details').open = true")
    see("live-data")
    type_into(page, "[name=label]", "step=3")
    page.until(f"{shown}.length === 1")
    type_into(page, "[name=text]", "no such text")
    page.until(f"{shown}.length === 0")
    page.open(origin + "/live/prometheus.relabel.trim")
    page.until("document.querySelectorAll('.sample').length > 0")
    type_into(page, "[name=label]", '{app="cort"}')
    page.until(f"{shown}.length === 0 && document.querySelector('#watched').textContent.includes('Nothing in them matches')")
    # A scrape has more than a hundred samples before this one.
    type_into(page, "[name=label]", 'up{app=~"cort.*"}')
    page.until(f"{shown}[0]?.textContent.includes('1 sample, filtered from')")
    # On a busy host, samples would arrive faster than the audit can check them.
    page.run("document.querySelector('[name=pause]').click()")
    see("live-samples")
    has_profile = "document.querySelectorAll('.flame rect').length === 3"
    stream(page, origin + "/live/pyroscope.write.pyroscope", lambda: profile(profiles), has_profile)
    see("live-profile")


def press(page, key, **more):
    """Sends a key press."""
    for kind in ("rawKeyDown", "keyUp"):
        page.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, **more)


def complete(page, see):
    """Enters an argument with completion, using only the keyboard."""
    page.run("(() => { const box = document.querySelector('#block'), at = box.value.indexOf(']') + 1; "
             "box.focus(); box.setSelectionRange(at, at); })()")
    page.call("Input.insertText", text="\n\tmax_c")
    page.until("document.querySelector('#offers [role=option]')?.textContent.includes('max_cache_size')")
    # Suggestions for an earlier input must not be applied, however late they arrive.
    page.run("(() => { window.answered = fetch; window.fetch = () => new Promise(() => {}); })()")
    page.call("Input.insertText", text="a")
    page.run("document.querySelector('#offers [role=option]')"
             ".dispatchEvent(new MouseEvent('mousedown', { bubbles: true, cancelable: true }))")
    page.run("document.querySelector('#block').value.includes('max_cache')") and sys.exit("an old offer was taken")
    page.run("(() => { window.fetch = window.answered; })()")
    page.call("Input.insertText", text="c")
    page.until("document.querySelector('#offers')?.dataset.before === '7'")
    press(page, "ArrowDown", windowsVirtualKeyCode=40)
    chosen = "document.querySelector('#block').getAttribute('aria-activedescendant')"
    page.run(f"document.getElementById({chosen}).getAttribute('aria-selected')") == "true" or sys.exit("not chosen")
    see("offered")
    press(page, "Enter", windowsVirtualKeyCode=13)
    page.until("document.querySelector('#block').value.includes('max_cache_size = \\n')")
    press(page, "Escape", windowsVirtualKeyCode=27)
    page.until("document.querySelector('#offers') === null")


def pause(page, origin, see):
    """Pauses and resumes a destination."""
    def push(deed):
        form = f"form[action*=\"/queues/{deed}?component=otelcol%2Eexporter%2Eotlphttp%2Eloki\"] button"
        page.run(f"document.querySelector({json.dumps(form)}).click()")
    page.open(origin + "/queues")
    push("pause")
    page.until("document.querySelector('[role=status]')?.textContent.includes('is paused')")
    see("paused")
    page.open(origin + "/")
    page.run("document.querySelector('.problems .paused').textContent.includes('resume it')") or sys.exit("not said")
    page.open(origin + "/queues")
    push("resume")
    page.until("document.querySelector('[role=status]')?.textContent.includes('is resumed')")


def attempt(page, origin, see):
    """Previews a change to a component alongside its current behaviour."""
    page.open(origin + "/try/prometheus.relabel.trim?wait=20")
    page.until("document.querySelector('#input').value.trim() !== ''")
    block = page.run("document.querySelector('#block').value")
    complete(page, see)
    type_into(page, "#block", block.replace("action", "acton"))
    page.until("document.querySelector('#faults').textContent.includes('acton')")
    type_into(page, "#block", block.replace("go_.*", ".*"))
    page.until("document.querySelector('#faults').textContent.trim() === ''")
    page.run("document.querySelector('#trial [type=submit]').click()")
    page.until("document.querySelectorAll('.sides section').length === 2")
    page.run("document.querySelectorAll('.sides .gone').length > 0") or sys.exit("the change does nothing")
    see("tried")


def explain(page: Page, origin: str, see: Callable[[str], None]) -> None:
    """Searches for missing data, and opens a dead letter."""
    for name, query, expected in [
        ("missing-rule", "10.0.4.3", "because the whole value"),
        ("missing-metric", "process_open_fds", "of prometheus.relabel.trim drops it"),
        ("missing-files", "nonexistent", "No file matches /nonexistent/*.log"),
    ]:
        page.open(f"{origin}/missing?q={query}")
        page.until(f"document.body.textContent.includes({json.dumps(expected)})")
        see(name)
    page.open(origin + "/queues")
    page.open(page.run("document.querySelector('a[href*=\"/dead-letter?\"]').href"))
    page.until("document.querySelector('pre').textContent.includes('alert(')")
    see("dead-letter")


def refresh(page: Page, origin: str, see: Callable[[str], None]) -> None:
    """Checks that a page refreshes after a tap, and that it says so while it does not."""
    mark = "document.querySelector('h1').dataset.old = 'yes'"
    is_fresh = "!document.querySelector('h1').dataset.old && !document.querySelector('.stale')"

    def until_stale(reason: str) -> None:
        page.until(f"document.querySelector('.stale')?.textContent.includes({json.dumps(reason)})")

    page.open(origin + "/")
    page.run(f"{mark}; document.querySelector('.accounts a').focus()")
    page.until(is_fresh)
    page.run("document.activeElement.matches('.accounts a')") or sys.exit("a refresh lost the focus")

    page.run(f"{mark}; getSelection().selectAllChildren(document.querySelector('h1'))")
    until_stale("paused")
    see("stale")
    page.poll(is_fresh, PATIENCE) or sys.exit("a selection stops the refresh indefinitely")

    page.run(f"{mark}; window.realFetch = fetch; window.fetch = () => Promise.reject(new Error()); 0")
    until_stale("not responding")
    page.run("window.fetch = window.realFetch; 0")
    page.until(is_fresh)

    page.open(origin + "/graph")
    type_into(page, "[name=q]", "healthy")
    page.run(mark)
    page.poll(is_fresh, PATIENCE) or sys.exit("a search stops the refresh indefinitely")
    states = page.run("[...document.querySelectorAll('#components tbody tr:not([hidden])')].map((row) => row.dataset.state)")
    set(states) == {"healthy"} or sys.exit(f"a search for healthy components finds {states}")


def use(page, origin, otlp, profiles, see):
    """Tests the interactive features."""
    page.open(origin + "/graph")
    page.run("document.querySelector('a[href$=\"/graph/pipe.traces\"]') !== null") or sys.exit("no way into the module")
    page.run("(() => { const q = document.querySelector('[name=q]'); q.value = 'mimir'; "
             "q.dispatchEvent(new Event('input', { bubbles: true })); })()")
    rows = "[...document.querySelectorAll('#components tbody tr')].filter((row) => !row.hidden).length"
    page.until(f"{rows} === 1")
    refresh(page, origin, see)
    watch(page, origin, otlp, profiles, see)
    attempt(page, origin, see)
    pause(page, origin, see)
    explain(page, origin, see)
    page.open(origin + "/queues")
    button = "document.querySelector('form[action*=\"/queues/remove?id\"] button')"
    page.until(f"{button} !== null")
    page.run(f"{button}.click()")
    page.until("document.querySelector('[role=status]')?.textContent.includes('was deleted')")


def main(corten, chromium, axe, pictures):
    with open(axe) as file:
        axe = file.read()
    admin, otlp, closed, backend, profiles = free(5)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", int(backend.split(":")[1])), Backend)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as folder:
        with open("config.alloy") as file:
            text = file.read()
        for name, address in {"ADMIN": admin, "OTLP": otlp, "CLOSED": closed, "BACKEND": backend}.items():
            text = text.replace(name, address)
        text = text.replace("PROFILES", profiles.split(":")[1])
        with open(f"{folder}/config.alloy", "w") as file:
            file.write(text)
        log = open(f"{folder}/log", "w")
        command = [corten, "run", f"{folder}/config.alloy", f"--server.http.listen-addr={admin}"]
        command += [f"--storage.path={folder}/data", "--server.http.ui-path-prefix=/ui"]
        gateway = subprocess.Popen(command, stdout=log, stderr=log)
        browser = Browser(chromium)
        try:
            wait("the gateway is ready", lambda: get(admin, "/-/ready"))
            for _ in range(3):
                send(otlp)
            wait("a backend refuses", lambda: "too old" in get(admin, "/api/v0/dead-letters"))
            # Allow time for two rows of ledger history and a noticeable outage.
            time.sleep(float(os.environ.get("SETTLE", "12")))
            origin, faults, page = f"http://{admin}", [], Page(browser)
            page.show(1280, 900)
            for name, path in PAGES.items():
                look(page, origin, name, "/ui" + path, faults)
                audit(page, name, axe, faults)
                if pictures:
                    page.picture(f"{pictures}/{name}.png")
            for width, dark, kind in [(1280, True, "dark"), (390, False, "narrow")]:
                page.show(width, 900, dark)
                for name, path in PAGES.items():
                    page.open(origin + "/ui" + path)
                    # On a phone, innerWidth grows to fit the content.
                    if page.run(f"document.documentElement.scrollWidth > {width}"):
                        faults.append(f"{name} is wider than a screen of {width}")
                    cells = "[...document.querySelectorAll('.accounts td, .tenants td')]"
                    if page.run(f"{cells}.some((cell) => cell.getBoundingClientRect().right > {width})"):
                        faults.append(f"{name} has figures outside a screen of {width}")
                    audit(page, f"{name}, {kind}", axe, faults)
                    if pictures:
                        page.picture(f"{pictures}/{name}-{kind}.png")
            faults += [f"{path} tells a secret" for path in OTHERS if CANARY in get(admin, path.replace("/api/v0/web", "/ui/api/v0/web"))]
            told = bundle(admin)
            if CANARY in told or "remote_write" not in told:
                faults.append("the support bundle tells a secret, or nothing")

            def see(name):
                """Takes light and dark screenshots in the middle of an interaction."""
                for dark, kind in [(True, "-dark"), (False, "")]:
                    page.show(1280, 900, dark)
                    audit(page, name + kind, axe, faults)
                    if pictures:
                        page.picture(f"{pictures}/{name}{kind}.png")

            page.show(1280, 900)
            use(page, origin + "/ui", otlp, profiles, see)
            page.note()
            faults += page.faults
            with open(f"{folder}/log") as file:
                faults += [f"the log tells a secret: {line}" for line in file if CANARY in line]
        finally:
            browser.close()
            gateway.terminate()
            gateway.wait(PATIENCE)
    if faults:
        raise SystemExit("\n".join(faults))
    print("every page is well")


if __name__ == "__main__":
    main(*sys.argv[1:4], sys.argv[4] if len(sys.argv) > 4 else None)
