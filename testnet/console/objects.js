// What an operator does with another hub's object, by keyboard, without scripts and at 320 pixels.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { BARE, close, press, shows, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { inspect } from "./pages.js";
import { event, publish } from "./traffic.js";

export async function aValueIsSightedDownloadedAndItsCopyDestroyed({ browser, at, ee }) {
  const title = "Fake updates for a chart plotter";
  const uuid = await publish(ee, event(title, "green", [["domain", "update.plotter.example"]], ["PAP:GREEN"]));
  await at.receive(uuid);
  const [page, onlooker] = [await signIn(browser, at, "duty-officer", BARE), await signIn(browser, at, "duty-officer")];

  await page.goto(`/objects/${uuid}`);
  const details = page.locator("details", { hasText: "Technical details" });
  await eventually("the log entry is witnessed", async () => (await page.reload()) && /Log entry witnessed by \d hub/.test(await details.textContent()));
  assert.doesNotMatch(await text(page), /Confirmed by|witnessed/);
  await page.getByLabel("Select update[.]plotter").press("Space");
  await press(page, "Seen");
  assert.match(await text(page), /Recorded 1 sighting[^]*plotter[^]*1 sighting/);
  await press(page, "False positive");
  assert.match(await text(page), /Not for detection/);
  await press(page, "Undo");
  assert.doesNotMatch(await text(page), /Not for detection/);

  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Original format" }).press("Enter")]);
  assert.equal(download.suggestedFilename(), `TLP-GREEN_${uuid}.misp.json`);
  assert.equal(JSON.parse(await readFile(await download.path(), "utf8")).Event.info, title);

  await ee.cresset("withdraw", uuid, "--class", "legal-order", "--reason", "A court has ordered it");
  await page.goto("/inbox");
  await shows(page, /EE \S+ has withdrawn 1 object[^]*legal-order/);
  await page.goto("/withdrawals");
  await shows(page, new RegExp(title));
  await press(page, title, "link");
  assert.match(await text(page), /update\[\.\]plotter\[\.\]example/);
  await onlooker.goto(page.url());
  assert.deepEqual(await inspect(onlooker, "withdrawn"), []);
  await page.getByLabel("I know that this cannot be undone").press("Space");
  await press(page, "Destroy the copy");
  assert.match(await text(page), /copy is destroyed/);
  assert.doesNotMatch(await text(page), new RegExp(title));
  await page.goto("/inbox");
  assert.doesNotMatch(await text(page), /has withdrawn/);
  await close(page, onlooker);
}

export async function anActorsIndicatorsAreFilteredCopiedAndExported({ browser, at, ids }) {
  const page = await signIn(browser, at, "duty-officer", { permissions: ["clipboard-read", "clipboard-write"] });
  await page.goto(`/objects/${ids.campaign}`);
  await press(page, "Grey Heron", "link");
  await press(page, "Indicators", "link");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "CSV" }).click()]);
  assert.equal(download.suggestedFilename(), "TLP-GREEN_indicators.csv");
  assert.match(await readFile(await download.path(), "utf8"), /198\.51\.100\.44,ip-dst,/);

  await page.getByRole("searchbox", { name: "Filter" }).fill("update");
  await press(page, "Filter");
  assert.doesNotMatch(page.url(), /update/, "sought text stays out of URLs");
  await page.getByRole("button", { name: "Seen" }).click();
  assert.match(await text(page), /Tick at least one value/);
  await page.getByLabel("All 2").check();
  await page.getByRole("button", { name: "Copy" }).click();
  await page.getByText("Copied 2 values").waitFor();
  assert.deepEqual((await page.evaluate(() => navigator.clipboard.readText())).split("\n").sort(), ["cdn.heron-updates.example", "port-update.example"]);

  await press(page, "Write event");
  assert.match(await text(page), /Pick from 2 values\s+The text is marked tlp:green/);
  await page.goBack();
  assert.equal(await page.getByRole("searchbox", { name: "Filter" }).inputValue(), "update");
  await close(page);
}
