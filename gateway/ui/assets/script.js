// Progressive enhancement: auto-refresh, filtering, the live view and the block editor. Pages work without it.
"use strict";

const REFRESH = 5000;

// Hides the table rows that do not contain all search terms.
function filter(input) {
  const words = input.value.toLowerCase().split(/\s+/).filter(Boolean);
  if (words.length) document.querySelector(input.dataset.filter)?.closest("details")?.setAttribute("open", "");
  for (const row of document.querySelectorAll(input.dataset.filter + " tbody tr")) {
    const text = row.textContent.toLowerCase();
    row.hidden = !words.every((word) => text.includes(word));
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

// Whether a refresh would interrupt the user.
function isBusy(box) {
  const selected = getSelection();
  const isTyped = (input) => input.value !== input.defaultValue;
  return document.hidden || box.contains(document.activeElement) && document.activeElement !== box
    || box.querySelector("details[open]") || [...box.querySelectorAll("input, textarea")].some(isTyped)
    || selected && !selected.isCollapsed;
}

// Replaces the page's refreshable section with its current content.
async function refresh() {
  const box = document.querySelector("[data-fresh]");
  if (box && !isBusy(box)) {
    try {
      const response = await fetch(box.dataset.fresh || location.href, { headers: { Accept: "text/html" } });
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      const fresh = page.getElementById(box.id);
      if (response.ok && fresh && !isBusy(box)) {
        const places = [...box.querySelectorAll(".graph, .scroll")].map((one) => [one.scrollLeft, one.scrollTop]);
        box.replaceChildren(...fresh.childNodes);
        box.querySelectorAll(".graph, .scroll").forEach((one, number) => {
          if (places[number]) [one.scrollLeft, one.scrollTop] = places[number];
        });
        document.querySelectorAll("[data-filter]").forEach(filter);
        markScrollable();
      }
      document.body.classList.toggle("away", !response.ok);
    } catch {
      document.body.classList.add("away");
    }
  }
  setTimeout(refresh, REFRESH);
}

setTimeout(refresh, REFRESH);

// Batches kept in the live view. They arrive as a stream of lines, each a JSON string with an HTML fragment.
const BATCHES_MAX = 100;

// Debounce delay for validation, in milliseconds.
const VALIDATION_DELAY = 400;

async function watch(form) {
  const list = document.getElementById("batches"), status = document.getElementById("watched");
  const { text, label, tenant, share, pause } = form.elements;
  let seen = 0, reading;

  // Hides the items of a batch that do not match the filters.
  function choose(batch) {
    const [words, pair, owner] = [text, label, tenant].map((input) => input.value.trim().toLowerCase());
    const matches = (item) => item.textContent.toLowerCase().includes(words)
      && (!pair || [...item.querySelectorAll(".label")].some((one) => one.textContent.toLowerCase().startsWith(pair)));
    const items = [...batch.querySelectorAll(".item")];
    for (const item of items) item.hidden = !matches(item);
    batch.hidden = !batch.dataset.tenant.toLowerCase().includes(owner) || items.every((item) => item.hidden);
  }
  form.addEventListener("input", () => [...list.children].forEach(choose));
  pause.addEventListener("click", () => {
    const paused = pause.getAttribute("aria-pressed") !== "true";
    pause.setAttribute("aria-pressed", paused);
    pause.textContent = paused ? "Resume" : "Pause";
  });
  share.addEventListener("change", () => read());
  form.addEventListener("submit", (event) => event.preventDefault());

  function show(line) {
    seen++;
    if (pause.getAttribute("aria-pressed") === "true") return;
    const batch = new DOMParser().parseFromString(JSON.parse(line), "text/html").body.firstElementChild;
    choose(batch);
    if (batch.dataset.tenant) tenant.hidden = false;
    list.prepend(batch);
    markScrollable();
    while (list.children.length > BATCHES_MAX) list.lastChild.remove();
    status.textContent = `Batches received: ${seen}. Showing the last ${list.children.length}, newest first.`;
  }

  async function read() {
    reading?.abort();
    const mine = reading = new AbortController();
    try {
      const response = await fetch(form.dataset.stream + "?share=" + share.value, { signal: mine.signal });
      if (!response.ok) throw new Error(await response.text());
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = ""; ;) {
        const { done, value } = await reader.read();
        if (done) break;
        const texts = (rest + value).split("\n");
        rest = texts.pop();
        texts.forEach(show);
      }
      status.textContent = "The component was removed, or live debugging was disabled.";
    } catch (error) {
      if (!mine.signal.aborted) status.textContent = `Cannot stream data: ${error.message}`;
    }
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
