// Shows how much waits in the inbox: in the menu and in the tab's title. New work is also announced in a corner.
// The rest adds conveniences: pages work without it.

const live = document.getElementById("live");
const title = document.title;

/** @type {EventSource | undefined} */
let stream;
let listensInBackground = false;
/** @type {{ new: number, overdue: number } | undefined} */
let previous;
let hasNews = false;

/** @param {string} text what to announce; nothing if empty */
function announce(text) {
  const link = document.createElement("a");
  link.href = "/inbox";
  link.textContent = text;
  if (live?.textContent !== text) live?.replaceChildren(...(text ? [link] : []));
}

/**
 * @param {string} selector the control that gets the mark
 * @param {string} text nothing if empty
 * @param {string} tone
 * @param {string} description
 */
function mark(selector, text, tone, description) {
  const control = document.querySelector(selector);
  control?.querySelector(".work-count")?.remove();
  if (!text) return;

  const badge = document.createElement("span");
  badge.className = `work-count badge ${tone}`;
  badge.textContent = text;
  badge.title = description;
  control?.append(badge);
}

/** @param {{ new: number, overdue: number, away: number, text: string }} count */
function show(count) {
  const number = count.new > 0 ? String(count.new) : "";
  const tone = count.overdue > 0 ? "bad solid" : "info";
  mark('#menu li a[href="/inbox"]', number, tone, count.text);
  mark("button.menu", number, tone, count.text);
  mark('#menu li a:is([href="/hub"], [href="/health"], [href="/consortium"])', count.away > 0 ? `${count.away} away` : "", "warn", count.text);
  document.title = number ? `(${number}) ${title}` : title;

  // The corner is for what has come since the page was loaded.
  hasNews ||= previous !== undefined && (count.new > previous.new || count.overdue > previous.overdue);
  previous = count;
  announce(hasNews && number ? `New in the inbox: ${count.text}` : "");
}

function listen() {
  const source = new EventSource("/events");
  source.addEventListener("alerts", (event) => show(JSON.parse(event.data)));
  // A silent page must not look like a quiet day. The browser reconnects by itself unless the hub refuses.
  source.addEventListener("error", () => {
    const text = source.readyState === EventSource.CLOSED ? "Not receiving alerts: reload" : "Connection lost: reconnecting";
    announce(text);
    document.title = `(${text}) ${title}`;
  });
  return source;
}

// Browsers open six connections to a host at most, so of all tabs in the background only one listens.
function adjust() {
  if (!document.hidden || listensInBackground) {
    stream ??= listen();
  } else {
    stream?.close();
    stream = undefined;
  }
}

document.addEventListener("visibilitychange", adjust);
void navigator.locks.request("events", () => {
  listensInBackground = true;
  adjust();
  return new Promise(() => {});
});
adjust();

// Speech input can trigger a one-key shortcut by mistake, so the search page can turn it off for this browser (WCAG 2.1.4).
const SHORTCUT_OFF = "search-key-off";
const shortcutSwitch = document.getElementById("search-key");
if (shortcutSwitch instanceof HTMLInputElement) {
  shortcutSwitch.checked = !localStorage.getItem(SHORTCUT_OFF);
  shortcutSwitch.parentElement?.removeAttribute("hidden");
  shortcutSwitch.addEventListener("change", () => {
    if (shortcutSwitch.checked) localStorage.removeItem(SHORTCUT_OFF);
    else localStorage.setItem(SHORTCUT_OFF, "yes");
  });
}

// "/" leads to the search box, unless it is being typed.
document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.matches("textarea, select, input:not([type=checkbox], [type=radio])");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || isTyping || localStorage.getItem(SHORTCUT_OFF)) return;
  const box = document.querySelector("#menu .find [type=search]");
  if (!(box instanceof HTMLElement)) return;
  event.preventDefault();
  // On a narrow screen the menu is closed.
  if (!box.checkVisibility()) document.getElementById("menu")?.showPopover();
  box.focus();
});

// Narrow screens stack the cells of these tables, so each cell repeats its heading.
for (const table of document.querySelectorAll("table")) {
  if (table.matches(".matrix") || !table.querySelector(".wide-only")) continue;
  const headings = table.tHead?.rows[0]?.cells;
  for (const cell of table.querySelectorAll("td")) {
    const heading = headings?.[cell.cellIndex];
    if (heading && cell.matches(".wide-only, .num")) cell.dataset.label = heading.textContent ?? "";
  }
}

/** @param {HTMLFormElement} form */
const valueBoxes = (form) => [...form.querySelectorAll("input")].filter((box) => box.type === "checkbox" && box.name === "values");

/**
 * Says what became of a selection, beside the button that was pressed.
 * @param {HTMLButtonElement} button
 * @param {string} text
 */
function tell(button, text) {
  const output = button.form?.querySelector("[aria-live], output") ?? button.insertAdjacentElement("afterend", document.createElement("output"));
  if (output) output.textContent = text;
}

/**
 * @param {HTMLButtonElement} button
 * @param {string[]} values
 */
async function copy(button, values) {
  try {
    await navigator.clipboard.writeText(values.join("\n"));
    tell(button, `Copied ${values.length} ${values.length === 1 ? "value" : "values"}.`);
  } catch {
    tell(button, "The browser refused to copy. Use CSV.");
  }
}

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || !target.form || !target.matches("[data-select-values]")) return;
  for (const box of valueBoxes(target.form)) box.checked = target.checked;
});

document.addEventListener("click", (event) => {
  const button = event.target instanceof Element && event.target.closest("button");
  if (!button || !button.form || !button.matches("[data-copy-values], [data-needs-values]")) return;
  const ticked = valueBoxes(button.form).filter((box) => box.checked);
  const values = [...new Set(ticked.flatMap((box) => box.value.split(/\r?\n/)))].filter((line) => line && !line.startsWith("report#"));
  if (values.length === 0) {
    event.preventDefault();
    tell(button, "Tick at least one value.");
  } else if (button.matches("[data-copy-values]")) {
    void copy(button, values);
  }
});

// These controls do nothing without this script.
for (const control of document.querySelectorAll("[data-needs-script]")) control.removeAttribute("hidden");
