"""Reads and operates the web UI as a user does, with a mouse or at a phone's width."""

import json
import re

from e2e.ui.browser import Browser, Page

# The cells of the tables that match a selector, by column. A cell that spans rows is repeated in each.
READ_TABLES = """(selector) => [...document.querySelectorAll(selector)].map((table) => {
  const columns = [...table.querySelectorAll("thead th")].map((cell) => cell.textContent);
  let above = [];
  const rows = [...table.querySelectorAll("tbody tr")].map((row) => {
    const cells = [...row.cells].map((cell) => ({
      text: (cell.querySelector("a.id") ?? cell).textContent.trim(), title: cell.title,
    }));
    above = [...above.slice(0, columns.length - cells.length), ...cells];
    return Object.fromEntries(columns.flatMap((name, at) => [[name, above[at].text], [name + " title", above[at].title]]));
  });
  return [table.closest(".scroll").previousElementSibling?.textContent ?? "", rows];
})"""

# The centre of an element, or null if a user cannot reach it.
LOCATE = """(element) => {
  element.scrollIntoView({ block: "center", inline: "nearest", behavior: "instant" });
  const box = element.getClientRects()[0], x = box.x + box.width / 2, y = box.y + box.height / 2;
  return element.contains(document.elementFromPoint(x, y)) ? { x, y } : null;
}"""

TableRow = dict[str, str]


def parse_count(text: str) -> int:
    """Returns the first whole number in a string, or 0."""
    match = re.search(r"\d[\d,]*", text)
    return int(match[0].replace(",", "")) if match else 0


def parse_quantity(text: str) -> float:
    """Parses a rounded count or size, such as 12.3k or 4 KiB."""
    number, unit = re.findall(r"([\d.,]+) ?(KiB|MiB|k|M|)", text)[0]
    return float(number.replace(",", "")) * {"": 1, "k": 1e3, "M": 1e6, "KiB": 2**10, "MiB": 2**20}[unit]


class BrowserTab(Page):
    def __init__(self, browser: Browser, name: str, width: int) -> None:
        super().__init__(browser)
        self.name = name
        self.width = width
        self.set_screen(width)
        # A hidden tab does not refresh.
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)

    def visit(self, url: str) -> None:
        self.call("Page.bringToFront")
        self.open(url)
        self.check_layout()

    def check_layout(self) -> None:
        path = self.run("location.pathname")
        assert self.run("document.documentElement.scrollWidth") <= self.width, f"{path} is wider than the {self.name}"
        assert "`" not in self.text("main h1, main p:not(.line), main td:not(:has(pre))"), f"{path} shows a backtick"

    def screenshot(self, name: str) -> None:
        super().screenshot(f"scenario-{name}-{self.name}")

    def texts(self, selector: str) -> list[str]:
        return self.run(f"[...document.querySelectorAll({json.dumps(selector)})].map((it) => it.textContent)")

    def text(self, selector: str = "main") -> str:
        return "\n".join(self.texts(selector))

    def tables(self, selector: str = "table:has(thead)") -> list[tuple[str, list[TableRow]]]:
        """Returns the heading and the rows of each table."""
        return self.run(f"({READ_TABLES})({json.dumps(selector)})")

    def stop_refreshing(self) -> None:
        """Keeps the page as it is, as a browser does in a background tab."""
        self.run("window.fetch = () => new Promise(() => {}); 0")

    def click(self, xpath: str, count: int = 1) -> None:
        self.call("Page.bringToFront")
        element = f"document.evaluate({json.dumps(xpath)}, document).iterateNext()"
        assert self.run(f"{element} !== null"), f"no element matches {xpath} in: {self.text()[:2000]}"
        position = self.run(f"({LOCATE})({element})")
        assert position, f"{xpath} cannot be reached on the {self.name}"
        for number in range(1, count + 1):
            for event in ["mousePressed", "mouseReleased"]:
                self.call("Input.dispatchMouseEvent", type=event, button="left", clickCount=number, **position)

    def submit(self, xpath: str, count: int = 1) -> None:
        """Clicks a button or link, and waits for the next page."""
        self.run("window.isPreviousPage = true")
        self.click(xpath, count)
        self.until("!window.isPreviousPage")
        self.check_layout()

    def double_submit(self, xpath: str) -> None:
        """Double-clicks on a connection that is slow enough for the second click to reach the same page."""
        unlimited = {"offline": False, "downloadThroughput": -1, "uploadThroughput": -1}
        self.call("Network.emulateNetworkConditions", latency=500, **unlimited)
        self.submit(xpath, 2)
        self.call("Network.emulateNetworkConditions", latency=0, **unlimited)

    def fill(self, selector: str, text: str) -> None:
        self.call("Page.bringToFront")
        self.run(
            f"(() => {{ const box = document.querySelector({json.dumps(selector)}); box.focus(); box.select(); }})()"
        )
        self.call("Input.insertText", text=text)
