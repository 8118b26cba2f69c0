// Forms that are pressed twice, reloaded, or left open while a colleague works.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { BARE, close, press, shows, signIn, text } from "./browser.js";
import { inspect } from "./pages.js";

export async function aReloadShowsTheSameKey({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer", BARE);
  await page.goto("/accounts/new");
  await page.getByLabel("Name", { exact: true }).fill("ferry-soc");
  await page.getByLabel("Organisation", { exact: true }).fill("Ferry Lines");
  const key = () => page.locator("#key").innerText();
  for (const button of ["Add the account", "Create a new key"]) {
    await press(page, button);
    const first = await key();
    await page.reload();
    assert.equal(await key(), first);
    await press(page, "Go to the account", "link");
  }
  await close(page);
}

export async function aStaleUpdateSaysWhatChangedAndAcknowledgeKeepsTheNote({ browser, at, ee }) {
  const [first, second] = [await signIn(browser, ee, "duty-officer", BARE), await signIn(browser, ee, "duty-officer")];
  await first.goto("/alerts/new");
  await first.getByLabel("Title").fill("Scans of ferry terminals");
  await first.getByLabel("Description").fill("Port 22 is scanned.");
  await first.getByLabel("High").press("Space");
  await first.getByLabel("TLP label").selectOption("green");
  await press(first, "Send the alert");
  const alert = new URL(first.url()).pathname;

  for (const page of [first, second]) await page.goto(`${alert}/update`);
  await first.getByLabel("Description").fill("Port 23 is scanned.");
  await press(first, "Send the update");
  await second.getByLabel("What changed").fill("A second terminal is affected.");
  await press(second, "Send the update");
  assert.match(await second.getByRole("alert").innerText(), /since you opened it: description, version/);
  assert.deepEqual(await inspect(second, "form-stale"), []);
  await press(second, "Send the update");
  assert.match(await text(second), /A second terminal is affected[^]*Port 23 is scanned/);

  const austria = await signIn(browser, at, "duty-officer", BARE);
  await austria.goto(alert);
  await shows(austria, /A second terminal is affected/);
  await austria.getByLabel("Note for the next shift").fill("The port authority knows.");
  await press(austria, "Acknowledge");
  assert.match(await text(austria), /Acknowledged[^]*The port authority knows/);
  await close(first, second, austria);
}

export async function theReportIsDownloadedEditedAndDownloadedAgain({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  await page.goto("/report");
  for (const assessment of ["A quiet week.", "A quiet week, but for the ferries."]) {
    await page.getByLabel("Your assessment").fill(assessment);
    const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
    assert.ok((await readFile(await download.path(), "utf8")).includes(assessment));
  }
  await close(page);
}
