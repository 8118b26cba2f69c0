// The situation and its report, each task from the first page.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { accessibilityFindings, close, press, shows, signIn, text } from "./browser.js";
import { alert, event, publish } from "./traffic.js";

const CLICKS_MAX = 5;

/** Counts what a person does with the pointer. */
function counter() {
  let clicks = 0;
  return (action) => {
    assert.ok(++clicks <= CLICKS_MAX, `more than ${CLICKS_MAX} clicks`);
    return action;
  };
}

export async function whatHappenedOvernightIsOneClickAway({ browser, at, ee }) {
  const wrong = await publish(ee, event("Mistaken report on a ferry operator", "green", [["domain", "booking.ferry-line.example"]]));
  const arrived = await publish(ee, event("Night-time scans of water utilities", "green", [["domain", "scan.night-shift.example"]]));
  const warning = await alert(ee, "Outage at a water utility", "high", "green", "--sector", "drinking-water");
  await Promise.all([wrong, arrived, warning].map((id) => at.receive(id)));
  await ee.cresset("withdraw", wrong, "--class", "error", "--reason", "The domain is the operator's own");

  const [page, click] = [await signIn(browser, at, "analyst"), counter()];
  await click(press(page, "Since my last visit", "link"));
  await shows(page, /Outage at a water utility[^]*All withdrawals[^]*Mistaken report on a ferry operator[^]*New objects[^]*Night-time scans/);
  await click(press(page, "Night-time scans of water utilities", "link"));
  assert.equal(new URL(page.url()).pathname, `/objects/${arrived}`);
  await ee.cresset("alert", "clear", warning, "--note", "Supply is back");
  await close(page);
}

export async function everyFigureLeadsToItsObjects({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  await shows(page, /Objects shared/);
  const figures = await page.locator("main :is(a.stat, .bars a, .map a, .chart svg a)").evaluateAll((links) =>
    links.map((link) => {
      const shown = link.querySelector("b") ?? link.closest("tr")?.querySelector("td.num");
      return [link.getAttribute("href"), shown?.textContent ?? link.getAttribute("aria-label").match(/: ([\d,]+)/)[1]];
    }));
  assert.ok(figures.length >= 10, `${figures.length} figures are links`);
  for (const [path, count] of figures) {
    await page.goto(path);
    const heading = await page.locator("main h2").first().innerText();
    assert.match(heading, path.includes("indicators=") ? new RegExp(` ${count} indicator`) : new RegExp(`^${count} `), path);
  }
  await close(page);
}

export async function theWeeklyReportIsSentInFiveClicks({ browser, at, ee }) {
  const [page, click] = [await signIn(browser, at, "duty-officer"), counter()];
  await click(page.getByRole("link", { name: "Report", exact: true }).click());
  await click(page.getByLabel("Your assessment").fill("Phishing against the energy sector continues."));
  await click(press(page, "Share"));
  assert.match(await text(page), /^Release\s+Dry run[^]*Situation report, .* goes to Estonia, Luxembourg/);
  await click(press(page, /^Release$/));

  const estonia = await signIn(browser, ee, "duty-officer");
  await estonia.goto("/situation/new?hours=24");
  await shows(estonia, /Situation report, /);
  await press(estonia, "Situation report, ", "link");
  assert.match(await text(estonia), /Phishing against the energy sector continues/);
  assert.doesNotMatch(await text(estonia), /Wiper spreading|Named victim/, "what only some hubs were given stays out");
  await close(page, estonia);
}

export async function theReportIsOneMarkedFile({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  await page.goto("/report");
  await page.getByLabel("Audience").selectOption("green");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
  await page.goto("about:blank");
  await page.setContent(await readFile(await download.path(), "utf8"));
  assert.deepEqual(await page.locator(".sheet > :is(thead, tfoot) .tlp").allInnerTexts(), ["TLP:GREEN", "TLP:GREEN"]);
  assert.doesNotMatch(await text(page), /Wiper spreading|Named victim/);
  assert.equal(await page.locator("script, img, link").count(), 0);
  assert.deepEqual(await accessibilityFindings(page), []);
  await close(page);
}
