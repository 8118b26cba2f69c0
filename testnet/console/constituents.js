// Which constituents an advisory concerns.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { close, newPage, press, signIn, text } from "./browser.js";
import { inspect } from "./pages.js";

const SAMPLE = join(import.meta.dirname, "../samples/advisory.json");
const TITLE = "Command injection in the Example Pump Controller";
const TABLE = `organisation,need_to_know,email,domains,products
Lakeside Waterworks,yes,soc@lakeside.example,grid-portal.example,Example Controls Pump Controller 4.1
Hillside Waterworks,no,it@hillside.example,,cpe:2.3:o:example:pump_controller
Patched Waterworks,yes,it@patched.example,,Example Controls Pump Controller 4.2
`;

/** Imports three constituents, and has Estonia send a TLP:AMBER advisory that concerns two of them. Returns the ids. */
export async function addConstituents({ at, ee }) {
  const keys = join(at.directory, "waterworks-keys.csv");
  await at.cresset("account", "import", await at.write("waterworks.csv", TABLE), "--keys-out", keys);
  const advisory = JSON.parse(await readFile(SAMPLE, "utf8"));
  advisory.document.distribution.tlp.label = "AMBER";
  await ee.cresset("publish", await ee.write("pump-advisory.json", advisory), "--to", "AT");
  const uuid = "e21db18b-332f-5164-9687-cd8ae1690fa4";
  await at.receive(uuid);
  const { account } = await at.cresset("object", "concerns", "--account", "Lakeside Waterworks");
  return { concerningAdvisory: uuid, constituent: account };
}

export async function anAdvisoryNamesItsConstituentsInFiveClicks({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  await page.goto("/");
  await page.getByLabel("Quick find").fill("CVE-2026-990042");
  await Promise.all([page.waitForEvent("load"), page.getByLabel("Quick find").press("Enter")]);
  await press(page, TITLE, "link");
  await press(page, "Which constituents does this concern?", "link");
  const row = (name) => page.getByRole("row", { name }).innerText();
  assert.match(await row(/Lakeside/), /Affected.*CVE-2026-990042.*Update to 4\.2.*May read it/s);
  assert.match(await row(/Hillside/), /May not read it/);
  assert.doesNotMatch(await text(page), /Patched/);

  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Export CSV" }).click()]);
  assert.match(await readFile(await download.path(), "utf8"), /it@hillside\.example,no,TLP:AMBER,affected/);
  await press(page, "Lakeside Waterworks", "link");
  assert.match(await text(page), new RegExp(TITLE));
  assert.match(await text(page), /Phishing against grid operators/);
  await close(page);
}

export async function aConstituentReadsItsOwnPage({ browser, at }) {
  const rows = (await readFile(join(at.directory, "waterworks-keys.csv"), "utf8")).split("\n");
  const password = rows.find((row) => row.includes("Lakeside")).trim().split(",").pop();
  const page = await newPage(browser, new URL(at.urls.national).origin, { ignoreHTTPSErrors: true, httpCredentials: { username: "key", password } });
  await page.goto("/feeds/mine/page");
  assert.match(await page.locator("body").innerText(), new RegExp(`Lakeside Waterworks[^]*${TITLE}[^]*Update to 4\\.2`));
  assert.deepEqual(await inspect(page, "feed-page"), []);
  await close(page);
}
