"""Opens every page of the web UI in Debian's Chromium, and uses its interactive features.

The gateway has a rejecting backend, an unreachable backend, hostile labels and secrets. A page fails if it logs a
console error, makes an external request, contains a secret, exceeds the size limit or violates a rule of axe-core.
PICTURES=DIR saves screenshots.
"""

import contextlib
import io
import json
import time
import zipfile
from pathlib import Path

import pytest

from e2e.harness import Response, free_port, wait_until
from e2e.ui.browser import NODE_PACKAGES, Browser, Page
from e2e.ui.payloads import send_line_and_trace, send_profile

pytestmark = [pytest.mark.suite("ui", part="protocols"), pytest.mark.needs("chromium", NODE_PACKAGES)]

SECRET = "CANARY"
# With all its resources.
PAGE_BYTES_MAX = 100_000
VISIBLE_BATCHES = "[...document.querySelectorAll('#batches > li')].filter((batch) => !batch.hidden)"
MARK_PAGE = "document.querySelector('h1').dataset.old = 'yes'"
IS_REFRESHED = "!document.querySelector('h1').dataset.old && !document.querySelector('.stale')"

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

API_PATHS = [
    "/metrics",
    "/ui/api/v0/web/components",
    "/ui/api/v0/web/components/prometheus.remote_write.mimir",
    "/ui/api/v0/web/components/prometheus.scrape.shop",
    "/ui/api/v0/web/components/otelcol.exporter.otlphttp.loki",
    "/api/v0/dead-letters",
]


def reject_logs(request):
    return Response(400, "entry too old <b>for</b> stream") if request.path.startswith("/refuse") else None


@pytest.fixture(scope="module")
def node(module_testbed):
    backend = module_testbed.backend(reject_logs, keep_requests=False)
    flags = {"server.http.ui-path-prefix": "/ui"}
    node = module_testbed.node("", flags=flags, ports=["otlp", "profiles"], start=False)
    # The pages show the configuration, so it has literal addresses.
    config = Path(__file__).with_name("config.alloy").read_text().replace("PROFILES", str(node.ports["profiles"]))
    config = config.replace("ADMIN", node.address).replace("BACKEND", backend.address)
    config = config.replace("OTLP", f"127.0.0.1:{node.ports['otlp']}").replace("CLOSED", f"127.0.0.1:{free_port()}")
    node.config.write_text(config)
    node.start()
    for _ in range(3):
        send_line_and_trace(node.ports["otlp"])
    wait_until(lambda: "too old" in node.request("/api/v0/dead-letters").text, "the backend has rejected a line")
    # Allow time for two rows of ledger history and a noticeable outage.
    time.sleep(12)
    return node


@pytest.fixture(scope="module")
def shared_page(module_testbed):
    return Page(Browser(module_testbed))


@pytest.fixture
def page(shared_page):
    shared_page.set_screen(1280)
    return shared_page


@pytest.fixture
def ui(node):
    return f"{node.url}/ui"


def audit(page, name):
    """Checks accessibility for users with low vision or without a mouse."""
    page.screenshot(name)
    page.run((NODE_PACKAGES.path / "node_modules/axe-core/axe.min.js").read_text("utf-8") + "; 0")
    summary = "`${one.help}: ${one.nodes.map((node) => node.html.slice(0, 200)).slice(0, 3).join(' ')}`"
    assert page.run(f"axe.run().then((found) => found.violations.map((one) => {summary}))") == [], name


def audit_both_themes(page, name):
    for dark, suffix in [(True, "-dark"), (False, "")]:
        page.set_screen(1280, dark)
        audit(page, name + suffix)


def element(selector):
    return f"document.querySelector({json.dumps(selector)})"


def wait_for_text(page, selector, text):
    page.until(f"{element(selector)}?.textContent.includes({json.dumps(text)})")


def type_into(page, selector, text):
    event = "new Event('input', { bubbles: true })"
    page.run(f"{{ const box = {element(selector)}; box.value = {json.dumps(text)}; box.dispatchEvent({event}); }}")


def press(page, key, code):
    for kind in ("rawKeyDown", "keyUp"):
        page.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code)


def open_live_view(page, url, send_data, condition):
    """The view misses data that is sent before it subscribes, so that data is sent again."""
    for delay in (0.5, 5):
        page.open(url)
        time.sleep(delay)
        send_data()
        with contextlib.suppress(pytest.fail.Exception):
            page.until(condition, 10)
            return
    page.until(condition)


@pytest.mark.parametrize("name", PAGES)
def test_page_is_self_contained_and_accessible(page, node, ui, name):
    page.open(ui + PAGES[name])
    page.run("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    html = page.run("document.documentElement.outerHTML")
    paint = page.run("(performance.getEntriesByName('first-contentful-paint')[0] || {}).startTime || 0")
    page.process_events()
    print(f"{page.bytes / 1000:.1f} kB, painted after {paint:.0f} ms", end=" ")
    assert page.errors == []
    assert [url for url in page.requested_urls if not url.startswith(f"{node.url}/")] == []
    assert SECRET not in html
    assert page.bytes <= PAGE_BYTES_MAX
    assert page.run("document.querySelectorAll('script').length") == 1
    audit(page, name)


@pytest.mark.parametrize("name", PAGES)
@pytest.mark.parametrize(("screen", "width"), [("dark", 1280), ("narrow", 390)])
def test_page_fits_the_screen(page, ui, name, screen, width):
    page.set_screen(width, dark=screen == "dark")
    page.open(ui + PAGES[name])
    # On a phone, innerWidth grows to fit the content.
    assert page.run("document.documentElement.scrollWidth") <= width
    cells = "[...document.querySelectorAll('.accounts td, .tenants td')]"
    assert not page.run(f"{cells}.some((cell) => cell.getBoundingClientRect().right > {width})")
    audit(page, f"{name}-{screen}")


@pytest.mark.parametrize("path", API_PATHS)
def test_api_hides_secrets(node, path):
    assert SECRET not in node.request(path).text


def test_support_bundle_hides_secrets(node):
    archive = zipfile.ZipFile(io.BytesIO(node.request("/-/support?duration=1", timeout=20).content))
    contents = "".join(archive.read(name).decode() for name in archive.namelist())
    assert SECRET not in contents
    assert "remote_write" in contents


def test_graph_links_modules_and_filters_components(page, ui):
    page.open(f"{ui}/graph")
    assert page.run(element('a[href$="/graph/pipe.traces"]') + " !== null")
    type_into(page, "[name=q]", "mimir")
    page.until("document.querySelectorAll('#components tbody tr:not([hidden])').length === 1")


def test_page_refreshes_or_reports_why_it_is_stale(page, ui):
    page.open(f"{ui}/")
    page.run(f"{MARK_PAGE}; document.querySelector('.accounts a').focus()")
    page.until(IS_REFRESHED)
    assert page.run("document.activeElement.matches('.accounts a')"), "a refresh lost the focus"

    page.run(f"{MARK_PAGE}; getSelection().selectAllChildren(document.querySelector('h1'))")
    wait_for_text(page, ".stale", "paused")
    audit_both_themes(page, "stale")
    page.until(IS_REFRESHED)

    page.run(f"{MARK_PAGE}; window.realFetch = fetch; window.fetch = () => Promise.reject(new Error()); 0")
    wait_for_text(page, ".stale", "not responding")
    page.run("window.fetch = window.realFetch; 0")
    page.until(IS_REFRESHED)


def test_search_survives_a_refresh(page, ui):
    page.open(f"{ui}/graph")
    type_into(page, "[name=q]", "healthy")
    page.run(MARK_PAGE)
    page.until(IS_REFRESHED)
    rows = "[...document.querySelectorAll('#components tbody tr:not([hidden])')]"
    assert set(page.run(f"{rows}.map((row) => row.dataset.state)")) == {"healthy"}


def test_live_view_filters_traces_and_logs(page, node, ui):
    url = f"{ui}/live/otelcol.receiver.otlp.apps"
    has_batches = f"{VISIBLE_BATCHES}.length === 2 && document.querySelectorAll('svg.span').length === 4"
    open_live_view(page, url, lambda: send_line_and_trace(node.ports["otlp"]), has_batches)
    assert "alert(" in page.run("document.querySelector('#batches').textContent")
    page.run("document.querySelector('#batches details').open = true")
    audit_both_themes(page, "live-data")
    type_into(page, "[name=label]", "step=3")
    page.until(f"{VISIBLE_BATCHES}.length === 1")
    type_into(page, "[name=text]", "no such text")
    page.until(f"{VISIBLE_BATCHES}.length === 0")


def test_live_view_filters_samples(page, ui):
    page.open(f"{ui}/live/prometheus.relabel.trim")
    page.until("document.querySelectorAll('.sample').length > 0")
    type_into(page, "[name=label]", '{app="cort"}')
    reports_no_match = "document.querySelector('#watched').textContent.includes('Nothing in them matches')"
    page.until(f"{VISIBLE_BATCHES}.length === 0 && {reports_no_match}")
    # A scrape has more than a hundred samples before this one.
    type_into(page, "[name=label]", 'up{app=~"cort.*"}')
    page.until(f"{VISIBLE_BATCHES}[0]?.textContent.includes('1 sample, filtered from')")
    # On a busy host, samples would arrive faster than the audit can check them.
    page.run("document.querySelector('[name=pause]').click()")
    audit_both_themes(page, "live-samples")


def test_live_view_draws_a_profile(page, node, ui):
    url, has_profile = f"{ui}/live/pyroscope.write.pyroscope", "document.querySelectorAll('.flame rect').length === 3"
    open_live_view(page, url, lambda: send_profile(node.ports["profiles"]), has_profile)
    audit_both_themes(page, "live-profile")


def complete_argument_with_keyboard(page):
    page.run("{ const box = document.querySelector('#block'), at = box.value.indexOf(']') + 1; "
             "box.focus(); box.setSelectionRange(at, at); }")  # fmt: skip
    page.call("Input.insertText", text="\n\tmax_c")
    wait_for_text(page, "#offers [role=option]", "max_cache_size")
    # Suggestions for an earlier input must not be applied, however late they arrive.
    page.run("window.realFetch = fetch; window.fetch = () => new Promise(() => {}); 0")
    page.call("Input.insertText", text="a")
    mouse_down = "new MouseEvent('mousedown', { bubbles: true, cancelable: true })"
    page.run(f"document.querySelector('#offers [role=option]').dispatchEvent({mouse_down})")
    assert "max_cache" not in page.run("document.querySelector('#block').value")
    page.run("window.fetch = window.realFetch; 0")
    page.call("Input.insertText", text="c")
    page.until("document.querySelector('#offers')?.dataset.before === '7'")
    press(page, "ArrowDown", 40)
    selected = "document.querySelector('#block').getAttribute('aria-activedescendant')"
    assert page.run(f"document.getElementById({selected}).getAttribute('aria-selected')") == "true"
    audit_both_themes(page, "offered")
    press(page, "Enter", 13)
    page.until("document.querySelector('#block').value.includes('max_cache_size = \\n')")
    press(page, "Escape", 27)
    page.until("document.querySelector('#offers') === null")


def test_editor_completes_validates_and_previews_a_change(page, ui):
    page.open(f"{ui}/try/prometheus.relabel.trim?wait=20")
    page.until("document.querySelector('#input').value.trim() !== ''")
    block = page.run("document.querySelector('#block').value")
    complete_argument_with_keyboard(page)
    type_into(page, "#block", block.replace("action", "acton"))
    wait_for_text(page, "#faults", "acton")
    type_into(page, "#block", block.replace("go_.*", ".*"))
    page.until("document.querySelector('#faults').textContent.trim() === ''")
    page.run("document.querySelector('#trial [type=submit]').click()")
    page.until("document.querySelectorAll('.sides section').length === 2")
    assert page.run("document.querySelectorAll('.sides .gone').length") > 0
    audit_both_themes(page, "tried")


def test_destination_can_be_paused_and_resumed(page, ui):
    def submit(action):
        page.open(f"{ui}/queues")
        button = element(f'form[action*="/queues/{action}?component=otelcol%2Eexporter%2Eotlphttp%2Eloki"] button')
        page.run(f"{button}.click()")
        wait_for_text(page, "[role=status]", f"is {action}d")

    submit("pause")
    audit_both_themes(page, "paused")
    page.open(f"{ui}/")
    assert "resume it" in page.run("document.querySelector('.problems .paused').textContent")
    submit("resume")


@pytest.mark.parametrize(
    ("name", "query", "explanation"),
    [
        ("rule", "10.0.4.3", "because the whole value"),
        ("metric", "process_open_fds", "of prometheus.relabel.trim drops it"),
        ("files", "nonexistent", "No file matches /nonexistent/*.log"),
    ],
)
def test_search_explains_missing_data(page, ui, name, query, explanation):
    page.open(f"{ui}/missing?q={query}")
    wait_for_text(page, "body", explanation)
    audit_both_themes(page, f"missing-{name}")


def test_dead_letter_can_be_read_and_deleted(page, ui):
    page.open(f"{ui}/queues")
    page.open(page.run(element('a[href*="/dead-letter?"]') + ".href"))
    wait_for_text(page, "pre", "alert(")
    audit_both_themes(page, "dead-letter")

    page.open(f"{ui}/queues")
    button = element('form[action*="/queues/remove?id"] button')
    page.until(f"{button} !== null")
    page.run(f"{button}.click()")
    wait_for_text(page, "[role=status]", "was deleted")
    page.process_events()
    assert page.errors == []


# Last, so that it covers the log output of the other tests.
def test_log_hides_secrets(node):
    assert SECRET not in node.output()
