// Chromium, with a watch on everything that a page of the console must never do.
import assert from "node:assert/strict";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { DEADLINE_MS, eventually } from "./network.js";

export const WIDE = { width: 1440, height: 900 };
export const NARROW = { width: 320, height: 720 };
/** Neither scripts nor a wide screen. */
export const BARE = { javaScriptEnabled: false, viewport: NARROW };

export function launch() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
  return chromium.launch({ executablePath: process.env.CRESSET_CHROMIUM, args });
}

/** A page in a profile of its own. `page.faults` collects policy violations, script errors, dialogs and foreign requests. */
export async function newPage(browser, origin, options = {}) {
  const context = await browser.newContext({ baseURL: origin, viewport: WIDE, ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  page.faults = [];
  page.on("request", (request) => new URL(request.url()).origin === origin || page.faults.push(`request to ${request.url()}`));
  page.on("pageerror", (error) => page.faults.push(error.message));
  page.on("dialog", (dialog) => page.faults.push(`dialog ${dialog.message()}`) && dialog.dismiss());
  // Chromium reports violations of the content security policy here, beside the status of refused forms.
  page.on("console", (message) => {
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) page.faults.push(message.text());
  });
  return page;
}

/** Signs in with a link from the command line. */
export async function signIn(browser, hub, account, options) {
  const { url } = await hub.cresset("account", "link", account);
  return followSignInLink(browser, url, account, options);
}

export async function followSignInLink(browser, url, account, options) {
  const page = await newPage(browser, new URL(url).origin, options);
  await page.goto(url);
  await press(page, `Continue as ${account}`);
  return page;
}

/** Activates a button, or a link, with the keyboard and waits for the next page. */
export async function press(page, name, role = "button") {
  await Promise.all([page.waitForEvent("load"), page.getByRole(role, { name }).first().press("Enter")]);
}

/** Opens a page that is a tab of a menu entry. */
export async function openTab(page, entry, tab) {
  for (const [list, name] of [["Pages", entry], ["Section", tab]]) {
    await Promise.all([page.waitForEvent("load"), page.getByRole("navigation", { name: list }).getByRole("link", { name }).press("Enter")]);
  }
}

/** The text of the page, without its navigation. */
export const text = (page) => page.locator("main").innerText();

/** Reloads the page until its text matches. */
export function shows(page, pattern) {
  return eventually(`the page shows ${pattern}`, async () => (await page.reload()) && pattern.test(await text(page)));
}

/** What axe finds at WCAG 2.2 AA. */
export async function accessibilityFindings(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const tags = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
  const options = { runOnly: tags, preload: false, resultTypes: ["violations"] };
  const violations = await page.evaluate(async (options) => (await window.axe.run(options)).violations, options);
  return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
}

/** Fails if anything forbidden has happened, and closes the pages. */
export async function close(...pages) {
  await Promise.all(pages.map((page) => page.context().close()));
  assert.deepEqual(pages.flatMap((page) => page.faults), []);
}
