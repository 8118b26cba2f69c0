// What holds for every page.
import assert from "node:assert/strict";
import { join } from "node:path";
import { NARROW, WIDE, accessibilityFindings, close, press, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { pivotPages } from "./pivot.js";
import { HOSTILE, alert, event, publish } from "./traffic.js";

/** Names and paths: the navigation's, and one of each kind behind it. */
async function allPages(page, ids) {
  const read = (selector) => page.locator(selector).evaluateAll((links) => links.map((link) => [link.textContent.toLowerCase(), link.pathname]));
  const links = [];
  for (const [name, path] of await read("#menu li a")) {
    await page.goto(path);
    const tabs = await read(".tabs.section a");
    links.push(...(tabs.length > 0 ? tabs : [[name, path]]));
  }
  return {
    ...Object.fromEntries(links),
    "situation-objects": "/situation/objects",
    "situation-warnings": "/situation/warnings",
    "situation-new": "/situation/new?hours=24",
    "report-for-hubs": "/report?audience=hubs",
    alert: `/alerts/${ids.warning}`,
    "alert-sensor": `/alerts/${ids.sensor}`,
    "alert-overdue": `/alerts/${ids.overdue}`,
    "alert-exercise": `/alerts/${ids.exercise}`,
    "alert-red": `/alerts/${ids.red}`,
    "alert-new": "/alerts/new",
    "alert-update": `/alerts/${ids.overdue}/update`,
    "early-warning": `/alerts/${ids.warning}/early-warning`,
    "pass-on": `/alerts/${ids.warning}/pass-on`,
    requests: "/alerts/requests",
    request: `/alerts/requests/${ids.request}`,
    "request-new": "/alerts/requests/new",
    object: `/objects/${ids.phishing}`,
    "account-new": "/accounts/new",
    "account-new-person": "/accounts/new?kind=person",
    "account-activity": `/accounts/${ids.constituent}/activity`,
    "account-import": "/accounts/import",
    "object-indicators": `/objects/${ids.phishing}/indicators`,
    "object-notes": `/objects/${ids.phishing}/notes`,
    "object-parts": `/objects/${ids.phishing}/parts`,
    "object-stix": `/objects/${ids.stix}`,
    "object-advisory": `/objects/${ids.advisory}`,
    "object-rule": `/objects/${ids.rule}`,
    "object-events": `/objects/${ids.events}`,
    ...(await pivotPages(page, ids)),
    "object-constituents": `/objects/${ids.concerningAdvisory}/constituents`,
    constituent: `/constituents/${ids.constituent}`,
    "sign-in": "/signin",
  };
}

/** Checks the page as it is now in both themes and widths, and saves screenshots if that was asked for. */
export async function inspect(page, name) {
  const findings = [];
  // Layout and colour are independent, so all rules run once for each theme and once for each width.
  for (const [colorScheme, width, isChecked] of [["light", "wide", true], ["dark", "wide"], ["dark", "narrow", true], ["light", "narrow"]]) {
    if (!isChecked && !process.env.CRESSET_SCREENSHOTS) continue;
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(width === "wide" ? WIDE : NARROW);
    const found = isChecked ? await accessibilityFindings(page) : [];
    if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) found.push("the page scrolls sideways");
    findings.push(...found.map((finding) => `${name}, ${colorScheme}, ${width}: ${finding}`));
    if (process.env.CRESSET_SCREENSHOTS) {
      await page.screenshot({ path: join(process.env.CRESSET_SCREENSHOTS, `${name}-${colorScheme}-${width}.png`), fullPage: true });
    }
  }
  await page.setViewportSize(WIDE);
  return findings;
}

const counted = (page) => eventually("the hub has counted", async () => (await page.goto("/")) && !/Counting/.test(await text(page)));

export async function everyPageIsAccessible({ browser, at, ids }) {
  const page = await signIn(browser, at, "duty-officer");
  await counted(page);
  const findings = [];
  for (const [name, path] of Object.entries(await allPages(page, ids))) {
    const status = (await page.goto(path)).status();
    findings.push(...(status === 200 ? [] : [`${name}: status ${status}`]), ...(await inspect(page, name)));
  }
  assert.equal((await page.goto("/nowhere")).status(), 404);
  assert.deepEqual([...findings, ...(await inspect(page, "not-found"))], []);
  await close(page);
}

export async function theMenuFitsAndNarrowScreensLoseNothing({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer");
  const entries = await page.locator("#menu li a").allInnerTexts();
  assert.deepEqual(entries.map((entry) => entry.match(/\w+/)[0]), ["Situation", "Inbox", "Search", "Alerts", "Cases", "Share", "Report", "Hub"]);
  const { y, height } = await page.getByRole("button", { name: "Sign out" }).boundingBox();
  assert.ok(y + height <= WIDE.height);

  for (const viewport of [WIDE, NARROW]) {
    await page.setViewportSize(viewport);
    await page.goto("/alerts");
    for (const cell of await page.locator("td.wide-only").all()) assert.ok(await cell.isVisible());
    await page.keyboard.type("/a/b");
    assert.equal(await page.getByLabel("Quick find").inputValue(), "a/b");
  }

  await page.goto("/search");
  await page.getByLabel("The key / leads").uncheck();
  await page.goto("/alerts");
  await page.keyboard.type("/a");
  assert.equal(await page.getByLabel("Quick find").inputValue(), "");
  await close(page);
}

export async function hostileTextStaysText({ browser, at, ids }) {
  const page = await signIn(browser, at, "duty-officer");
  const check = async (expected) => {
    const shown = await text(page);
    expected.forEach((hostile) => assert.ok(shown.includes(hostile), `${page.url()} does not show ${hostile}`));
    assert.doesNotMatch(shown, /\u202e/);
    assert.equal(await page.locator("main :is(script, img, #hostile, [href^=javascript])").count(), 0, page.url());
  };
  for (const [path, expected] of [
    ["/", [HOSTILE[1]]],
    ["/inbox", [HOSTILE[1], HOSTILE[2]]],
    ["/alerts", [HOSTILE[1]]],
    ["/situation/new?hours=24", [HOSTILE[0], HOSTILE[1]]],
    ["/report", [HOSTILE[1]]],
    [`/alerts/${ids.hostileAlert}`, [...HOSTILE, "invoice\\u{202e}fdp.exe"]],
    [`/alerts/${ids.hostileAlert}/early-warning`, []],
    [`/alerts/requests/${ids.hostileRequest}`, [HOSTILE[2]]],
    [`/objects/${ids.hostileEvent}`, [HOSTILE[0], HOSTILE[1]]],
    ["/search", []],
  ]) {
    await page.setViewportSize(NARROW);
    await page.goto(path);
    await check(expected);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${path} scrolls sideways`);
  }
  await page.locator("main textarea").fill(`hostile.example\n${HOSTILE[1]}`);
  await press(page, "Search the list");
  await check([HOSTILE[1]]);
  await press(page, "hostile[.]example", "link");
  await check([HOSTILE[0]]);
  await page.goto("/search");
  await page.getByLabel("Words or a value").fill("hostile onerror");
  await press(page, "Find objects");
  await check([HOSTILE[0]]);
  await close(page);
}

export async function hiddenObjectsChangeNoPage({ browser, at, ee, ids }) {
  const [page, open] = [await signIn(browser, at, "analyst"), await signIn(browser, at, "analyst")];
  await counted(page);
  // These two show the logs and their lag, which every member knows and which hold no content.
  const paths = Object.values(await allPages(page, ids)).filter((path) => !["/log", "/consortium"].includes(path));
  // All of the markup, but for the forms' tokens and what the clock and the machine's disk change.
  const volatile = /name="once" value="\w+"|<time.*?<\/time>|(in )?\b[\d.]+ (s|min|h|[MGT]iB)\b( ago)?|just now|[\dT:-]+Z(?=, agrees with)/g;
  const markup = (path) => page.evaluate(async (path) => (await fetch(path)).text(), path).then((html) => html.replace(volatile, ""));
  // A page that is shown for the first time takes its news out of the inbox.
  for (const path of paths) await markup(path);
  const before = new Map();
  for (const path of paths) before.set(path, await markup(path));
  await open.reload();
  const secret = event("Hidden intrusion", "red", [["domain", "login.grid-portal.example"], ["ip-dst", "198.51.100.44"]], ['misp-galaxy:sector="Space"']);
  const hidden = [await publish(ee, secret, "--to", "AT"), await alert(ee, "Hidden alert", "critical", "red", "--to", "AT", "--country", "MT")];
  await Promise.all(hidden.map((id) => at.receive(id)));
  for (const path of paths) assert.equal(await markup(path), before.get(path), path);
  assert.equal(await open.getByRole("status").innerText(), "");
  for (const path of [`/objects/${hidden[0]}`, `/alerts/${hidden[1]}`]) assert.equal((await page.goto(path)).status(), 404);
  await close(page, open);
}

export async function theMapShowsRecognisedBorders({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  // Positions of towns as the hub's own projection draws a sensor there.
  const towns = { UA: [34.1, 44.95], CY: [33.32, 35.27], EE: [26.72, 58.38] };
  for (const [country, coordinates] of Object.entries(towns)) {
    const geometry = await at.write("town.json", { type: "Point", coordinates });
    const id = await alert(at, `A town in ${country}`, "low", "clear", "--exercise", "--sensor", "test", "--geometry", geometry);
    await page.goto(`/alerts/${id}`);
    const found = await page.locator(".map .position").evaluate((marker) => {
      const { e: x, f: y } = marker.transform.baseVal[0].matrix;
      const countries = [...document.querySelectorAll("[data-country]")];
      return countries.filter((path) => path.isPointInFill(new DOMPoint(x, y))).map((path) => path.dataset.country);
    });
    assert.deepEqual(found, [country]);
    await at.cresset("alert", "clear", id, "--note", "Done");
  }
  await close(page);
}

export async function warningsAreDrawnInsideTheirCountry({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  const id = await alert(at, "Two small countries", "low", "clear", "--country", "EE", "--country", "LU");
  await counted(page);
  for (const country of ["EE", "LU"]) {
    const isInside = await page.locator(`.map a[href$="country=${country}"] .count`).evaluate((badge, country) => {
      const { e: x, f: y } = badge.transform.baseVal.consolidate().matrix;
      return document.querySelector(`[data-country=${country}]`).isPointInFill(new DOMPoint(x, y));
    }, country);
    assert.ok(isInside, country);
  }
  assert.deepEqual(await inspect(page, "map-small-countries"), []);
  await at.cresset("alert", "clear", id, "--note", "Done");
  await close(page);
}

export async function theSituationPrintsOnOnePage({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer");
  await counted(page);
  const path = process.env.CRESSET_SCREENSHOTS ? join(process.env.CRESSET_SCREENSHOTS, "situation.pdf") : undefined;
  const pdf = await page.pdf({ preferCSSPageSize: true, path });
  assert.equal(pdf.toString("latin1").match(/\/Type \/Page\b/g).length, 1);
  await page.emulateMedia({ media: "print" });
  assert.match(await text(page), /^Situation\s+TLP:AMBER /);
  assert.doesNotMatch(await text(page), /Named victim|open alert/);
  await close(page);
}
