// Accounts and subscriptions without a command line.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { text as body } from "node:stream/consumers";
import { BARE, close, press, shows, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { inspect } from "./pages.js";
import { event, publish } from "./traffic.js";

export async function aConstituentIsAddedWithItsAssets({ browser, at }) {
  const [page, viewer] = [await signIn(browser, at, "duty-officer", BARE), await signIn(browser, at, "duty-officer")];
  await page.goto("/accounts");
  await press(page, "Add an account", "link");
  await page.getByLabel("Name", { exact: true }).fill("harbour-soc");
  await page.getByLabel("Organisation", { exact: true }).fill("Harbour Authority");
  await page.getByLabel("Contact address").fill("soc@harbour.example");
  await page.getByLabel("Need to know").press("Space");
  await page.getByLabel("Networks").fill("192.0.2.64/26\nthe office");
  await page.getByLabel("Domains").fill("harbour.example");
  await press(page, "Add the account");
  assert.match(await page.getByRole("alert").innerText(), /Networks: line 2/);
  await page.getByLabel("Networks").fill("192.0.2.64/26");
  await press(page, "Add the account");
  const key = await page.locator("#key").innerText();
  await press(page, "Go to the account", "link");
  assert.equal(await page.getByLabel("Domains").inputValue(), "harbour.example");
  assert.ok(key.length > 20 && !(await page.content()).includes(key));

  await viewer.goto("/accounts");
  await viewer.getByRole("textbox", { name: "Find" }).fill("192.0.2.70");
  await press(viewer, "Find");
  await press(viewer, "harbour-soc", "link");
  assert.match(await text(viewer), /sees victims only within these assets/);
  const findings = await inspect(viewer, "account");
  await press(viewer, "Create a new key");
  assert.deepEqual([...findings, ...(await inspect(viewer, "account-key"))], []);
  await close(page, viewer);
}

export async function constituentsAreImportedAfterADryRun({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer");
  await page.goto("/accounts/import");
  await page.getByLabel("CSV file").setInputFiles(await at.write("clinics.csv", "organisation,domains\nNorth Clinic,north-clinic.example\n"));
  await press(page, "Check the file");
  assert.match(await text(page), /North Clinic\s+New/);
  const findings = await inspect(page, "account-dry-run");
  await press(page, "Import the accounts");
  assert.deepEqual([...findings, ...(await inspect(page, "account-imported"))], []);
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download the keys" }).click()]);
  assert.match(await readFile(await download.path(), "utf8"), /North Clinic,North Clinic,,\S{20}/);
  await page.reload();
  assert.doesNotMatch(await text(page), /Download the keys/);
  await close(page);
}

export async function aSubscriptionIsChanged({ browser, at }, test) {
  const calls = [];
  const chat = createServer(async (request, response) => calls.push(await body(request)) && response.end());
  await once(chat.listen(0, "127.0.0.1"), "listening");
  test.after(() => chat.close().closeAllConnections());
  const [page, viewer] = [await signIn(browser, at, "duty-officer", BARE), await signIn(browser, at, "duty-officer")];
  await at.reconfigure(`
    [[notify]]
    name = "team-chat"
    subscribe = ["requests"]
    url = "http://127.0.0.1:${chat.address().port}/secret-path"
    key_file = "${await at.write("chat.key", "0123456789abcdef".repeat(4))}"
    networks = ["127.0.0.1/32"]\n`);
  const status = async () => (await at.cresset("connector", "notify", "status")).channels.find((channel) => channel.target.name === "team-chat");
  await eventually("the hub knows the channel", status);
  await eventually("the console is back", () => page.goto("/subscriptions"));
  await shows(page, /team-chat/);
  await press(page, "team-chat", "link");
  assert.doesNotMatch(await page.content(), /secret-path/);
  await page.getByLabel("Watched values").fill("*.harbour.example");
  await press(page, "Save");
  assert.match(await text(page), /Changed by duty-officer/);
  assert.deepEqual((await status()).topics, ["requests", "watch"]);
  // Right after a reload, the hub may accept an event before it can sign it, which is exit code 3.
  await publish(at, event("Phishing of harbour staff", "green", [["domain", "login.harbour.example"]], [])).catch((error) => assert.equal(error.code, 3));
  await eventually("the match is reported", async () => calls.some((call) => call.includes("Phishing of harbour staff")));
  await press(page, "Send a test");
  assert.match(await text(page), /The test message was accepted/);

  await viewer.goto("/subscriptions");
  const findings = await inspect(viewer, "subscriptions-filled");
  await press(viewer, "team-chat", "link");
  assert.deepEqual([...findings, ...(await inspect(viewer, "subscription"))], []);
  await press(page, "Go back to the configured values");
  assert.deepEqual((await status()).topics, ["requests"]);
  await close(page, viewer);
}
