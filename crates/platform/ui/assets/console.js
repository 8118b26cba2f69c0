// Shows how much waits in the inbox: in the menu and in the tab's title. New work is also announced in a corner.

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
