// Announces new and overdue alerts in a corner and in the tab's title. Nothing else on the page changes.

const live = document.getElementById("live");
const title = document.title;

/** @type {EventSource | undefined} */
let stream;
let listensInBackground = false;

/**
 * @param {string} text what to announce; nothing if empty
 * @param {string} target the page that has more
 */
function announce(text, target) {
  const link = document.createElement("a");
  link.href = target;
  link.textContent = text;
  if (live?.textContent !== text) live?.replaceChildren(...(text ? [link] : []));
  document.title = text ? `(${text}) ${title}` : title;
}

function listen() {
  const source = new EventSource(`/events?since=${live?.dataset.since}`);
  source.addEventListener("alerts", (event) => announce(JSON.parse(event.data).text, "/inbox"));
  // A silent page must not look like a quiet day. The browser reconnects by itself unless the hub refuses.
  source.addEventListener("error", () => {
    const isRefused = source.readyState === EventSource.CLOSED;
    announce(isRefused ? "Not receiving alerts: reload" : "Connection lost: reconnecting", "/inbox");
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
