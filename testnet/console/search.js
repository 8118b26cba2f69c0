// Searching by words.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { close, press, shows, signIn, text } from "./browser.js";
import { inspect } from "./pages.js";
import { event, publish } from "./traffic.js";

export async function aCampaignIsFoundByItsNameInFourClicks({ browser, at, lu, ee }) {
  const tags = ['misp-galaxy:threat-actor="Ember Vole"'];
  const ids = [
    await publish(ee, event("Nuitblanche: lures sent to rail operators", "green", [["domain", "rail.nuit-tickets.example"]], tags)),
    await publish(lu, event("Opération NUÎTBLANCHE, new servers", "green", [["domain", "rail.nuit-tickets.example"]], tags)),
  ];
  await Promise.all(ids.map((id) => at.receive(id)));
  const page = await signIn(browser, at, "analyst");
  await page.getByLabel("Quick find").click();
  await page.keyboard.type("nuitblanche");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  assert.equal(new URL(page.url()).search, "", "sought words stay out of URLs");
  assert.match(await text(page), /2 objects/);
  assert.deepEqual(await inspect(page, "search-words"), []);
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "CSV" }).click()]);
  assert.match(await readFile(await download.path(), "utf8"), /NUÎTBLANCHE/);
  await press(page, "Everything about this", "link");
  for (const fact of ["Estonia", "Luxembourg", "Ember Vole", "rail[.]nuit-tickets[.]example"]) assert.ok((await text(page)).includes(fact), fact);

  // The analyst watches its actor, and gets only the next report in the inbox.
  await press(page, "Ember Vole", "link");
  await press(page, "Watch");
  await publish(ee, event("Lures sent to tram operators", "green", [["domain", "tram.lures.example"]], tags));
  await page.goto("/inbox");
  await shows(page, /New for actor:Ember Vole[^]*tram operators/);
  assert.doesNotMatch(await text(page), /rail operators/);
  await press(page, /^Delete\s+actor:Ember Vole/);
  await close(page);
}

export async function aPastedListIsFiltered({ browser, at }) {
  const page = await signIn(browser, at, "analyst");
  await page.goto("/search");
  const unknown = Array.from({ length: 198 }, (_, n) => `192.0.2.${n + 2}:8443`);
  await page.getByLabel("Values").fill([...unknown, "rail.nuit-tickets.example"].join("\n"));
  await press(page, "Search the list");
  assert.deepEqual(await inspect(page, "search-list"), []);
  await press(page, /^Known/);
  assert.match(await text(page), /lures sent to rail operators[^]*rail\[\.\]nuit-tickets\[\.\]example[^]*In 2 objects\s+EE, LU/);
  assert.ok((await page.locator("main tbody tr").count()) < 10);
  await press(page, /lures sent to rail operators/, "link");
  await page.goBack();
  assert.match(await text(page), /of 199 values known/);

  await page.goto("/search");
  const buffer = Buffer.from("query: other.example\nquery: cdn.rail.nuit-tickets.example IN A\n");
  await page.getByLabel("Log file").setInputFiles({ name: "dns.log", mimeType: "text/plain", buffer });
  await press(page, "Check the log");
  assert.match(await text(page), /1 hit[^]*rail operators[^]*Line 2: query: cdn/);
  assert.deepEqual(await inspect(page, "search-log"), []);
  await close(page);
}
