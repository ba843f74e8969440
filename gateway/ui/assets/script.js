// Progressive enhancement: auto-refresh, filtering, the live view and the block editor. Pages work without it.
"use strict";

const REFRESH = 5000;

// How long after the user's last input a selection or a focused field delays the refresh.
const HOLD = 15000;

// The age from which a page says that it is out of date, and the time after which a refresh is retried.
const STALE = 14000;
const REFRESH_TIMEOUT = 20000;

const STATES = ["healthy", "unknown", "paused", "retrying", "unhealthy"];

// Hides the table rows that do not match all search terms. The server has applied a submitted search.
function filter(input) {
  const words = input.value === input.defaultValue ? [] : input.value.toLowerCase().split(/\s+/).filter(Boolean);
  if (input.value) document.querySelector(input.dataset.filter)?.closest("details")?.setAttribute("open", "");
  for (const row of document.querySelectorAll(input.dataset.filter + " tbody tr")) {
    const text = row.textContent.toLowerCase(), { state } = row.dataset;
    row.hidden = !words.every((word) => state && STATES.includes(word) ? word === state : text.includes(word));
  }
}

document.addEventListener("input", (event) => {
  if (event.target.dataset.filter) filter(event.target);
});

// Makes overflowing containers focusable, so that they can be scrolled by keyboard.
function markScrollable() {
  for (const box of document.querySelectorAll(".scroll, .graph, .live > li")) {
    if (box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight) box.tabIndex = 0;
    else box.removeAttribute("tabindex");
  }
}

addEventListener("resize", markScrollable);
markScrollable();

const FIELDS = "input, textarea, select";
const hasSelection = () => getSelection()?.isCollapsed === false;
let lastInput = 0, updated = Date.now(), isLoading = false;

for (const type of ["pointerdown", "pointerup", "keydown", "input"]) {
  document.addEventListener(type, () => lastInput = Date.now());
}
document.addEventListener("selectionchange", () => {
  if (hasSelection()) lastInput = Date.now();
});

// Whether a refresh would interrupt the user.
function isBusy(box) {
  const isSelecting = hasSelection() && getSelection().getRangeAt(0).intersectsNode(box);
  const isTyping = box.contains(document.activeElement) && document.activeElement.matches(FIELDS);
  return (isSelecting || isTyping) && Date.now() - lastInput < HOLD;
}

// Returns the elements that can have a state, by keys that survive a refresh.
function statefulElements(box) {
  const elements = new Map(), counts = new Map();
  for (const element of box.querySelectorAll(`a, button, details, summary, .graph, .scroll, ${FIELDS}`)) {
    const kind = JSON.stringify([
      element.tagName, element.id, element.getAttribute("name"), element.getAttribute("href"),
      element.form?.getAttribute("action"), element.closest("details")?.id,
    ]);
    counts.set(kind, (counts.get(kind) ?? 0) + 1);
    elements.set(kind + counts.get(kind), element);
  }
  return elements;
}

// Replaces a section's content, and keeps the expanded lists, typed values, scroll positions and focus.
function replaceContent(box, fresh) {
  const states = [...statefulElements(box)].map(([key, element]) => ({
    key, isOpen: element.open, left: element.scrollLeft, top: element.scrollTop,
    typed: element.matches(FIELDS) && element.value !== element.defaultValue ? element.value : null,
    hasFocus: element === document.activeElement,
  }));
  box.replaceChildren(...fresh.childNodes);
  const elements = statefulElements(box), kept = states.filter(({ key }) => elements.has(key));
  for (const { key, isOpen, typed } of kept) {
    if (isOpen) elements.get(key).open = true;
    if (typed !== null) elements.get(key).value = typed;
  }
  document.querySelectorAll("[data-filter]").forEach(filter);
  markScrollable();
  for (const { key, left, top, hasFocus } of kept) {
    if (left || top) elements.get(key).scrollTo(left, top);
    if (hasFocus) elements.get(key).focus({ preventScroll: true });
  }
}

const staleNotice = document.createElement("p");
staleNotice.className = "stale";
staleNotice.setAttribute("role", "status");

function showStale(reason) {
  const text = `Out of date: this page was last updated at ${new Date(updated).toLocaleTimeString()}. ${reason}`;
  if (staleNotice.textContent !== text) staleNotice.textContent = text;
  if (!staleNotice.isConnected) document.body.append(staleNotice);
}

// Replaces the page's refreshable section with its current content, or shows why it cannot.
async function refresh() {
  const box = document.querySelector("[data-fresh]");
  if (!box) return;
  if (Date.now() - updated > STALE && !staleNotice.isConnected) showStale("Waiting for the node.");
  if (document.hidden || isLoading) return;
  isLoading = true;
  try {
    const options = { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(REFRESH_TIMEOUT) };
    const response = await fetch(box.dataset.fresh || location.href, options);
    const fresh = new DOMParser().parseFromString(await response.text(), "text/html").getElementById(box.id);
    if (!fresh) {
      showStale(`The node responded with status ${response.status}. Retrying.`);
    } else if (isBusy(box)) {
      showStale("Updates are paused while you select or type, and resume shortly.");
    } else {
      replaceContent(box, fresh);
      updated = Date.now();
      staleNotice.remove();
    }
  } catch {
    showStale("The node is not responding. Retrying.");
  } finally {
    isLoading = false;
  }
}

setInterval(refresh, REFRESH);
document.addEventListener("visibilitychange", refresh);

// Batches kept in the live view. They arrive as a stream of lines, each a JSON string with an HTML fragment.
const BATCHES_MAX = 100;

// Debounce delay for validation, in milliseconds.
const VALIDATION_DELAY = 400;

// The delay before the live view reconnects, in milliseconds.
const RECONNECT_DELAY = 2000;

// Whether a displayed item matches a selector that the server has parsed.
function isSelected(item, { matchers, words, lines }) {
  const labels = [...item.querySelectorAll(".label")].map((label) => label.textContent.split(/=(.*)/s, 2));
  if (item.matches(".sample")) labels.push(["__name__", item.querySelector("b").textContent]);
  const line = (item.querySelector(".line") ?? item).textContent;
  function accepts({ operator, operand }, values, isWhole) {
    const isMatch = (value) => operator.endsWith("~") ? new RegExp(isWhole ? `^(?:${operand})$` : operand, "s").test(value)
      : isWhole ? value === operand : value.includes(operand);
    return (values.length ? values : [""]).some(isMatch) !== operator.startsWith("!");
  }
  const valuesOf = (wanted) => labels.filter(([name]) => [name, name.replace(/\W/g, "_")].includes(wanted)).map(([, value]) => value);
  try {
    return matchers.every(([name, test]) => accepts(test, valuesOf(name), true))
      && words.every((word) => labels.some(([name, value]) => name === word || value === word || value.startsWith(word + ":")))
      && lines.every((test) => accepts(test, [line], false));
  } catch {
    // The regular expression uses syntax that only the server supports.
    return false;
  }
}

async function watch(form) {
  const list = document.getElementById("batches"), status = document.getElementById("watched");
  const { text, label, tenant, share, pause } = form.elements;
  let seen = 0, matched = 0, reading, timer;

  // The server filters new batches. This applies a changed filter to those that are already shown.
  function filterShown(selector) {
    const words = text.value.trim().toLowerCase(), owner = tenant.value.trim();
    for (const batch of list.children) {
      const items = [...batch.querySelectorAll(".item")];
      for (const item of items) item.hidden = !item.textContent.toLowerCase().includes(words) || !isSelected(item, selector);
      batch.hidden = owner !== "" && batch.dataset.tenant !== owner || items.every((item) => item.hidden);
    }
  }

  function readAfter(delay) {
    clearTimeout(timer);
    timer = setTimeout(read, delay);
  }

  form.addEventListener("input", () => readAfter(VALIDATION_DELAY));
  form.addEventListener("submit", (event) => event.preventDefault());
  pause.addEventListener("click", () => {
    const paused = pause.getAttribute("aria-pressed") !== "true";
    pause.setAttribute("aria-pressed", paused);
    pause.textContent = paused ? "Resume" : "Pause";
  });

  function showStatus() {
    const shown = list.querySelectorAll(":scope > :not([hidden])").length;
    if (seen && !matched) status.textContent = `Batches received: ${seen}. Nothing in them matches the filter.`;
    else if (seen) status.textContent = `Batches received: ${seen}. Showing the last ${shown}, newest first.`;
    else status.textContent = list.children.length && !shown ? "Nothing matches the filter. Waiting for data." : "Waiting for data.";
  }

  function show(line) {
    const fragment = JSON.parse(line);
    seen++;
    if (fragment) matched++;
    if (pause.getAttribute("aria-pressed") === "true") return;
    if (fragment) {
      const batch = new DOMParser().parseFromString(fragment, "text/html").body.firstElementChild;
      if (batch.dataset.tenant) tenant.hidden = false;
      list.prepend(batch);
      markScrollable();
      while (list.children.length > BATCHES_MAX) list.lastChild.remove();
    }
    showStatus();
  }

  async function read() {
    reading?.abort();
    const mine = reading = new AbortController();
    const query = new URLSearchParams({ share: share.value, selector: label.value, text: text.value, tenant: tenant.value });
    let message = "The connection was lost. Reconnecting.";
    try {
      const response = await fetch(`${form.dataset.stream}?${query}`, { signal: mine.signal });
      if (response.ok) {
        seen = matched = 0;
        filterShown(JSON.parse(decodeURIComponent(response.headers.get("Corten-Selector"))));
        showStatus();
        const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
        for (let rest = ""; ;) {
          const { done, value } = await reader.read();
          if (done) break;
          const texts = (rest + value).split("\n");
          rest = texts.pop();
          texts.forEach(show);
        }
      } else {
        message = `Cannot stream data: ${await response.text()}`;
      }
    } catch {
      // The node is unreachable, or a newer request has replaced this one.
    }
    if (mine.signal.aborted) return;
    status.textContent = message;
    readAfter(RECONNECT_DELAY);
  }
  read();
}

// Validates the edited block while the user types, and enables the copy button.
function setUpEditor(form) {
  const { block, copy } = form.elements, faults = document.getElementById("faults");
  let last = 0;
  block.addEventListener("input", async () => {
    const mine = ++last;
    await new Promise((done) => setTimeout(done, VALIDATION_DELAY));
    if (mine !== last) return;
    const body = new URLSearchParams({ block: block.value, check: "1" });
    const response = await fetch(form.action, { method: "POST", body }).catch(() => null);
    const page = new DOMParser().parseFromString(response?.ok ? await response.text() : "", "text/html");
    const found = page.getElementById("faults");
    if (mine === last && found) faults.replaceChildren(...found.childNodes);
  });
  copy.hidden = false;
  copy.addEventListener("click", () => {
    block.select();
    // Unlike the Clipboard API, this works without HTTPS.
    document.execCommand("copy");
    copy.textContent = "Copied";
  });
}

// Debounce delay for completion, in milliseconds.
const COMPLETION_DELAY = 80;

// The tab width, which must match the style sheet.
const TAB = 4;

// Shows completions at the cursor. The arrow keys select, Enter and Tab accept, and Escape closes the list.
// Nothing is preselected, so keys behave normally for users who ignore the list.
function setUpCompletion(block) {
  const announcement = document.createElement("p"), place = block.parentElement;
  let list = null, chosen = -1, last = 0, text = "";
  announcement.className = "hidden";
  announcement.setAttribute("role", "status");
  place.append(announcement);
  block.setAttribute("aria-autocomplete", "list");

  function close() {
    last++;
    list?.remove();
    list = null;
    announcement.textContent = "";
    block.removeAttribute("aria-activedescendant");
    block.removeAttribute("aria-controls");
  }

  function choose(number) {
    list.children[chosen]?.setAttribute("aria-selected", "false");
    chosen = (number + list.children.length) % list.children.length;
    const item = list.children[chosen];
    item.setAttribute("aria-selected", "true");
    item.scrollIntoView({ block: "nearest" });
    block.setAttribute("aria-activedescendant", item.id);
  }

  // Positions the list below the start of the word. The font is monospaced, so line and column suffice.
  function position() {
    const { before } = list.dataset, style = getComputedStyle(block);
    const lines = block.value.slice(0, block.selectionStart - before).split("\n");
    const column = [...lines.at(-1)].reduce((sum, character) => sum + (character === "\t" ? TAB - sum % TAB : 1), 0);
    list.style.top = `calc(${style.paddingTop} + ${lines.length} * ${style.lineHeight} - ${block.scrollTop}px)`;
    list.style.left = `max(0px, min(${style.paddingLeft} + ${column}ch - ${block.scrollLeft}px, 100% - 26rem))`;
  }

  // Completions are stale once the text has changed.
  const isFresh = () => list && block.value === text;

  function show() {
    text = block.value;
    position();
    place.append(list);
    block.setAttribute("aria-controls", list.id);
    const { length } = list.children;
    announcement.textContent = length === 1 ? "1 suggestion" : `${length} suggestions`;
  }

  async function requestCompletions(asked) {
    const mine = ++last;
    await new Promise((done) => setTimeout(done, asked ? 0 : COMPLETION_DELAY));
    if (mine !== last) return;
    const at = block.selectionStart;
    const body = new URLSearchParams({ before: block.value.slice(0, at), behind: block.value.slice(at), asked });
    const response = await fetch(block.dataset.offers, { method: "POST", body }).catch(() => null);
    const page = new DOMParser().parseFromString(response?.ok ? await response.text() : "", "text/html");
    if (mine !== last || document.activeElement !== block) return;
    close();
    list = page.getElementById("offers");
    chosen = -1;
    if (list?.children.length) show();
    else list = null;
  }

  function accept(item) {
    const { before, behind } = list.dataset, { text, rest } = item.dataset, at = block.selectionStart;
    block.setSelectionRange(at - before, at + Number(behind));
    // Inserting this way keeps the undo history.
    document.execCommand("insertText", false, text + rest);
    const next = block.selectionStart - rest.length;
    block.setSelectionRange(next, next);
    if (text.endsWith("= ")) requestCompletions("1");
    else close();
  }

  block.addEventListener("input", () => requestCompletions(""));
  block.addEventListener("blur", close);
  block.addEventListener("click", close);
  block.addEventListener("scroll", () => list && position());
  place.addEventListener("mousedown", (event) => {
    const item = event.target.closest("[role=option]");
    if (!list?.contains(event.target)) return;
    event.preventDefault();
    if (item && isFresh()) accept(item);
  });
  block.addEventListener("keydown", (event) => {
    const steps = { ArrowDown: 1, ArrowUp: -1 }, { key } = event;
    if (event.isComposing) return;
    if (key === " " && event.ctrlKey) requestCompletions("1");
    else if (isFresh() && steps[key]) choose(chosen < 0 && key === "ArrowUp" ? -1 : chosen + steps[key]);
    else if (isFresh() && chosen >= 0 && (key === "Enter" || key === "Tab")) accept(list.children[chosen]);
    else if (list && key === "Escape") close();
    else {
      if (["ArrowLeft", "ArrowRight", "Home", "End", "PageUp", "PageDown"].includes(key)) close();
      return;
    }
    event.preventDefault();
  });
}

const watched = document.getElementById("watch"), tried = document.getElementById("trial");
if (watched) watch(watched);
if (tried) {
  setUpEditor(tried);
  setUpCompletion(tried.elements.block);
}
