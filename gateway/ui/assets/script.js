// Pages are whole without this. It keeps them fresh and finds rows while one types.
"use strict";

const REFRESH = 5000;

// Rows of a table that have all words of a text in them.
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

// What is wider than its box can be moved by keyboard.
function reach() {
  for (const box of document.querySelectorAll(".scroll, .graph, .live > li")) {
    if (box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight) box.tabIndex = 0;
    else box.removeAttribute("tabindex");
  }
}

addEventListener("resize", reach);
reach();

// What people are at work on stays as it is.
function isBusy(box) {
  const selected = getSelection();
  const isTyped = (input) => input.value !== input.defaultValue;
  return document.hidden || box.contains(document.activeElement) && document.activeElement !== box
    || box.querySelector("details[open]") || [...box.querySelectorAll("input")].some(isTyped)
    || selected && !selected.isCollapsed;
}

// Puts what a page shows by now into the box that it has for it.
async function refresh() {
  const box = document.querySelector("[data-fresh]");
  if (box && !isBusy(box)) {
    try {
      const answer = await fetch(box.dataset.fresh || location.href, { headers: { Accept: "text/html" } });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      const fresh = page.getElementById(box.id);
      if (answer.ok && fresh && !isBusy(box)) {
        const places = [...box.querySelectorAll(".graph, .scroll")].map((one) => [one.scrollLeft, one.scrollTop]);
        box.replaceChildren(...fresh.childNodes);
        box.querySelectorAll(".graph, .scroll").forEach((one, number) => {
          if (places[number]) [one.scrollLeft, one.scrollTop] = places[number];
        });
        document.querySelectorAll("[data-filter]").forEach(filter);
        reach();
      }
      document.body.classList.toggle("away", !answer.ok);
    } catch {
      document.body.classList.add("away");
    }
  }
  setTimeout(refresh, REFRESH);
}

setTimeout(refresh, REFRESH);

// Shows what passes a component: parts of a page, each as a text of JSON in a line, in an answer that does not end.
const SHOWN = 100;

// How long nothing is typed before it is looked at, in milliseconds.
const QUIET = 400;

async function watch(form) {
  const list = document.getElementById("batches"), status = document.getElementById("watched");
  const { text, label, tenant, share, pause } = form.elements;
  let seen = 0, reading;

  // Hides the lines, samples, traces and profiles of a batch that are not asked for.
  function choose(batch) {
    const [words, pair, owner] = [text, label, tenant].map((input) => input.value.trim().toLowerCase());
    const isMeant = (item) => item.textContent.toLowerCase().includes(words)
      && (!pair || [...item.querySelectorAll(".label")].some((one) => one.textContent.toLowerCase().startsWith(pair)));
    const items = [...batch.querySelectorAll(".item")];
    for (const item of items) item.hidden = !isMeant(item);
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
    reach();
    while (list.children.length > SHOWN) list.lastChild.remove();
    status.textContent = `Batches so far: ${seen}. The last ${list.children.length} are here, the newest first.`;
  }

  async function read() {
    reading?.abort();
    const mine = reading = new AbortController();
    try {
      const answer = await fetch(form.dataset.stream + "?share=" + share.value, { signal: mine.signal });
      if (!answer.ok) throw new Error(await answer.text());
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = ""; ;) {
        const { done, value } = await reader.read();
        if (done) break;
        const texts = (rest + value).split("\n");
        rest = texts.pop();
        texts.forEach(show);
      }
      status.textContent = "The component is gone, or live debugging was switched off.";
    } catch (error) {
      if (!mine.signal.aborted) status.textContent = `Nothing can be shown: ${error.message}`;
    }
  }
  read();
}

// Says while one types what is wrong with a changed component, and copies it.
function attempt(form) {
  const { block, copy } = form.elements, faults = document.getElementById("faults");
  let last = 0;
  block.addEventListener("input", async () => {
    const mine = ++last;
    await new Promise((done) => setTimeout(done, QUIET));
    if (mine !== last) return;
    const body = new URLSearchParams({ block: block.value, check: "1" });
    const answer = await fetch(form.action, { method: "POST", body }).catch(() => null);
    const page = new DOMParser().parseFromString(answer?.ok ? await answer.text() : "", "text/html");
    const found = page.getElementById("faults");
    if (mine === last && found) faults.replaceChildren(...found.childNodes);
  });
  copy.hidden = false;
  copy.addEventListener("click", () => {
    block.select();
    // Works without HTTPS, too.
    document.execCommand("copy");
    copy.textContent = "Copied";
  });
}

// How long nothing is typed before something is offered, in milliseconds.
const MOMENT = 80;

// How wide a tab is, as in the style sheet.
const TAB = 4;

// Offers what can be written where one writes. Arrows choose, Enter and Tab take what is chosen, Escape sends the list
// away. Nothing is chosen by itself, so that all keys are what they always are for who does not look at it.
function offer(block) {
  const told = document.createElement("p"), place = block.parentElement;
  let list = null, chosen = -1, last = 0, text = "";
  told.className = "hidden";
  told.setAttribute("role", "status");
  place.append(told);
  block.setAttribute("aria-autocomplete", "list");

  function close() {
    last++;
    list?.remove();
    list = null;
    told.textContent = "";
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

  // Below the beginning of the word: in a text of one font it is where its line and its column are.
  function put() {
    const { before } = list.dataset, style = getComputedStyle(block);
    const lines = block.value.slice(0, block.selectionStart - before).split("\n");
    const column = [...lines.at(-1)].reduce((sum, letter) => sum + (letter === "\t" ? TAB - sum % TAB : 1), 0);
    list.style.top = `calc(${style.paddingTop} + ${lines.length} * ${style.lineHeight} - ${block.scrollTop}px)`;
    list.style.left = `max(0px, min(${style.paddingLeft} + ${column}ch - ${block.scrollLeft}px, 100% - 26rem))`;
  }

  // Of what was offered before the last letters nothing fits any more.
  const isFresh = () => list && block.value === text;

  function show() {
    text = block.value;
    put();
    place.append(list);
    block.setAttribute("aria-controls", list.id);
    const { length } = list.children;
    told.textContent = length === 1 ? "1 suggestion" : `${length} suggestions`;
  }

  async function ask(asked) {
    const mine = ++last;
    await new Promise((done) => setTimeout(done, asked ? 0 : MOMENT));
    if (mine !== last) return;
    const at = block.selectionStart;
    const body = new URLSearchParams({ before: block.value.slice(0, at), behind: block.value.slice(at), asked });
    const answer = await fetch(block.dataset.offers, { method: "POST", body }).catch(() => null);
    const page = new DOMParser().parseFromString(answer?.ok ? await answer.text() : "", "text/html");
    if (mine !== last || document.activeElement !== block) return;
    close();
    list = page.getElementById("offers");
    chosen = -1;
    if (list?.children.length) show();
    else list = null;
  }

  function take(item) {
    const { before, behind } = list.dataset, { text, rest } = item.dataset, at = block.selectionStart;
    block.setSelectionRange(at - before, at + Number(behind));
    // Can be undone, as what is typed.
    document.execCommand("insertText", false, text + rest);
    const next = block.selectionStart - rest.length;
    block.setSelectionRange(next, next);
    if (text.endsWith("= ")) ask("1");
    else close();
  }

  block.addEventListener("input", () => ask(""));
  block.addEventListener("blur", close);
  block.addEventListener("click", close);
  block.addEventListener("scroll", () => list && put());
  place.addEventListener("mousedown", (event) => {
    const item = event.target.closest("[role=option]");
    if (!list?.contains(event.target)) return;
    event.preventDefault();
    if (item && isFresh()) take(item);
  });
  block.addEventListener("keydown", (event) => {
    const steps = { ArrowDown: 1, ArrowUp: -1 }, { key } = event;
    if (event.isComposing) return;
    if (key === " " && event.ctrlKey) ask("1");
    else if (isFresh() && steps[key]) choose(chosen < 0 && key === "ArrowUp" ? -1 : chosen + steps[key]);
    else if (isFresh() && chosen >= 0 && (key === "Enter" || key === "Tab")) take(list.children[chosen]);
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
  attempt(tried);
  offer(tried.elements.block);
}
