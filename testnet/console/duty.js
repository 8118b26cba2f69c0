// A duty officer's work on alerts.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text as body } from "node:stream/consumers";
import { BARE, close, press, shows, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { inspect } from "./pages.js";

export async function aWarningRingsAndIsAcknowledged({ browser, at, ee }) {
  const [estonia, austria] = [await signIn(browser, ee, "duty-officer", BARE), await signIn(browser, at, "duty-officer")];
  await estonia.goto("/alerts/new");
  await estonia.getByLabel("Title").fill("Floods of requests against border control");
  await estonia.getByLabel("High").press("Space");
  await estonia.getByLabel("Affected countries").fill("Estonia");
  await estonia.getByLabel("TLP label").selectOption("green");
  await press(estonia, "Send the alert");
  assert.match(await estonia.getByRole("alert").innerText(), /Countries: .*two letters/i);
  assert.equal(await estonia.getByLabel("Title").inputValue(), "Floods of requests against border control");

  await austria.goto("/inbox");
  const count = austria.locator('#menu a[href="/inbox"] .work-count');
  const waiting = Number(await count.innerText());
  const rows = () => austria.locator("main li").evaluateAll((rows) => rows.map((row) => row.getBoundingClientRect().top));
  const before = await rows();
  await estonia.getByLabel("Affected countries").fill("EE, LV");
  await press(estonia, "Send the alert");
  await austria.getByRole("status").getByText("New in the inbox").waitFor();
  assert.deepEqual(await rows(), before);
  assert.ok((await austria.title()).startsWith(`(${waiting + 1}) Inbox`));

  // The count stays on other pages until somebody acknowledges.
  await austria.goto("/cases");
  await count.getByText(String(waiting + 1), { exact: true }).waitFor();
  await austria.goto("/inbox");
  await press(austria, "Acknowledge Floods of requests");
  await count.getByText(String(waiting), { exact: true }).waitFor();
  await press(austria, "Add a note to Floods of requests", "link");
  await austria.getByLabel("Note for the next shift").fill("Border police know.");
  await press(austria, "Leave the note");
  assert.deepEqual(await inspect(austria, "inbox-item"), []);
  await austria.goto("/inbox");
  assert.match(await text(austria), /In hand[^]*Floods of requests[^]*Border police know[^]*Owner: duty-officer/);
  await shows(estonia, /1 of 2 acknowledged/);

  await press(estonia, "Update or clear", "link");
  await estonia.getByLabel("What changed").fill("The floods have halved.");
  await press(estonia, "Send the update");
  assert.match(await text(estonia), /Latest update\. The floods have halved/);
  await press(estonia, "Update or clear", "link");
  await estonia.getByLabel("Why it is over").fill("Traffic is normal.");
  await press(estonia, "Give the all-clear");
  await austria.goto(new URL(estonia.url()).pathname);
  await shows(austria, /All clear\. Traffic is normal/);
  await close(estonia, austria);
}

export async function anOverdueAlertShowsWhomToCall({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer", BARE);
  await page.goto("/inbox");
  await shows(page, /Hubs to call[^]*Luxembourg: Duty desk.*\+352/);
  await close(page);
}

export async function redOpensOnRequest({ browser, at, ids }) {
  const page = await signIn(browser, at, "duty-officer", BARE);
  for (const path of ["/inbox", "/alerts", `/alerts/${ids.red}`]) {
    await page.goto(path);
    assert.doesNotMatch(await page.content(), /Named victim/);
  }
  await press(page, "Open the alert");
  assert.match(await text(page), /Named victim/);
  await close(page);
}

export async function aRequestIsAnswered({ browser, at, ee, ids }) {
  const [austria, estonia] = [await signIn(browser, at, "duty-officer"), await signIn(browser, ee, "duty-officer", BARE)];
  await austria.goto("/inbox");
  await press(austria, "Have your grid operators seen", "link");
  await shows(austria, /The answer goes only to Estonia, unless you tick/);
  await press(austria, "Send the answer");
  assert.match(await austria.getByRole("alert").innerText(), /Text: /);
  assert.deepEqual(await inspect(austria, "form-error"), []);
  await austria.getByLabel("Your answer").fill("Two of them, since Monday.");
  await press(austria, "Send the answer");
  await estonia.goto(`/alerts/requests/${ids.request}`);
  await shows(estonia, /Two of them, since Monday/);

  await austria.goto(`/alerts/requests/new?kind=false-positive&about=${ids.phishing}`);
  await austria.getByLabel("Text").fill("The second address is the operator's own.");
  await press(austria, "Send");
  await estonia.goto("/alerts/requests");
  await shows(estonia, /False positive\s+The second address is the operator's own\.\s+Austria/);
  await close(austria, estonia);
}

export async function anEarlyWarningGoesToTheCsirtsNetwork({ browser, at, ids }, test) {
  const calls = [];
  const desk = createServer(async (request, response) => calls.push(await body(request)) && response.end());
  await once(desk.listen(0, "127.0.0.1"), "listening");
  test.after(() => desk.close().closeAllConnections());
  const page = await signIn(browser, at, "duty-officer", BARE);
  await at.reconfigure(`
    [[notify]]
    name = "csirts-network"
    subscribe = ["early-warning"]
    url = "http://127.0.0.1:${desk.address().port}/hook"
    key_file = "${await at.write("hook.key", "0123456789abcdef".repeat(4))}"
    networks = ["127.0.0.1/32"]\n`);
  await eventually("the hub knows the channel", async () => (await at.cresset("alert", "early-warning", ids.sensor)).channels.length > 0);
  await page.goto(`/alerts/${ids.sensor}`);
  await press(page, "Prepare early warning", "link");
  assert.match(await text(page), /csirts-network\s+Configured address/);
  assert.match(await text(page), /Time since awareness\s+\d+ (s|min)/);
  await page.getByLabel("Your assessment").fill("Three Member States depend on this cable.");
  await press(page, "Send the early warning");
  await eventually("the webhook is called", async () => calls.some((call) => call.includes("Three Member States")));
  await page.goto(`/alerts/${ids.sensor}`);
  await press(page, "Early warning from Austria", "link");
  await shows(page, /Accepted at csirts-network[^]*after awareness/);
  await close(page);
}

export async function anUnreachableHubIsNamedWithTheCause({ browser, at, ee }) {
  await ee.stop();
  const page = await signIn(browser, at, "duty-officer");
  await page.goto("/health");
  await shows(page, /EE \S+ is not connected: \S+, last tried \S+: \w/);
  await shows(page, /agrees with 1 other hub/);
  await page.goto("/consortium");
  await shows(page, /Estonia[^]*Away since[^]*last tried/);
  await close(page);
}
