// Two analysts at two hubs, from a pasted text through a joint case to the situation report.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { BARE, close, press, shows, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { inspect } from "./pages.js";
import { HOSTILE, event, publish } from "./traffic.js";

const EVENT = "Fake invoices against ferry ports";
const CASE = "Who is behind the port invoices?";
const MAIL = `Dear colleagues,

The invoices link to hxxps://pay.harbour-dues[.]example/invoice and the loader then talks to relay.harbour-dues[.]example.
Its SHA-256 is 7d1a54127b222502f5b79b5fb0803061152a44f92b37e23c6527baf665d4da9a.
We also looked at mirror.spring-tide[.]example during the analysis.`;

/** Confirms the plan on the page, and returns the UUID of the object or case that it leads to. */
async function release(page, recipients) {
  assert.match(await page.locator("#summary").innerText(), new RegExp(`goes to ${recipients}, marked`));
  for (const box of await page.getByLabel("does not forbid this release").all()) await box.check();
  await press(page, /^Release$/);
  assert.match(await page.locator("#outcome").innerText(), /^Released\s+Shared with/);
  return new URL(page.url()).pathname.split("/")[2];
}

const look = async (page, name) => assert.deepEqual(await inspect(page, name), []);

export async function twoAnalystsGoFromAPastedTextThroughACaseToTheReport({ browser, at, ee, lu }) {
  const [austria, estonia] = [await signIn(browser, at, "duty-officer"), await signIn(browser, ee, "duty-officer", BARE)];

  // Austria writes an event from a mail, and leaves one value out.
  await austria.goto("/release");
  await press(austria, "Write an event", "link");
  await austria.getByLabel("Paste a text").fill(MAIL);
  await press(austria, "Find indicators");
  await austria.getByLabel("Pick mirror.spring-tide.example").uncheck();
  await press(austria, "Dry run");
  assert.match(await text(austria), /Title: This field is required/);
  await austria.getByLabel("Title").fill("A tpyo");
  await austria.getByLabel("Description").fill("Port operators get invoices for harbour dues.");
  await austria.getByLabel("Threat actors").fill("Grey Heron");
  await austria.getByLabel("TLP label").selectOption("green");
  await look(austria, "write");
  await press(austria, "Dry run");

  // The plan shows a typo, and that nothing would be blocked. Back and Edit both return to the filled form.
  assert.match(await text(austria), /A tpyo goes to[^]*3 values will not be blocked/);
  await look(austria, "plan");
  await austria.goBack();
  assert.equal(await austria.getByLabel("Title").inputValue(), "A tpyo");
  await austria.goForward();
  await press(austria, "Edit", "link");
  await austria.getByLabel("Title").fill(EVENT);
  await austria.getByLabel("Yes (PAP:GREEN)").check();
  await press(austria, "Dry run");
  assert.doesNotMatch(await text(austria), /will not be blocked/);
  const written = await release(austria, "Estonia, Luxembourg");
  await ee.receive(written);
  await estonia.goto(`/objects/${written}`);
  assert.match(await text(estonia), /relay\[\.\]harbour-dues[^]*7d1a5412|7d1a5412[^]*relay\[\.\]harbour-dues/);
  assert.doesNotMatch(await text(estonia), /spring-tide/);
  assert.equal(await estonia.getByRole("button", { name: "Correct" }).count(), 0);

  // It opens a case with Estonia alone, and adds the event.
  await austria.goto("/cases");
  await press(austria, "Open a case", "link");
  await austria.getByLabel("Title").fill(CASE);
  await austria.getByLabel("What it is about").fill("Three ports have had these invoices since Monday.");
  await austria.getByLabel("TLP label").selectOption("green");
  await austria.getByLabel("Estonia").check();
  await look(austria, "case-new");
  await press(austria, "Dry run");
  const joint = await release(austria, "Estonia");
  assert.match(await text(austria), /Who can read it\s+Austria, Estonia/);
  await austria.goto(`/objects/${written}/notes`);
  await press(austria, "Add to a case", "link");
  await austria.getByLabel("Note").fill(HOSTILE[0]);
  await look(austria, "note-new");
  await press(austria, "Dry run");
  await release(austria, "Estonia");

  // Estonia adds an event of its own, and a note on Austria's.
  const own = await publish(ee, event("Invoice lure at an Estonian port", "green", [["domain", "relay.harbour-dues.example"]]));
  await estonia.goto("/cases");
  await shows(estonia, /port invoices/);
  await press(estonia, CASE, "link");
  await shows(estonia, /Austria · Added object/);
  assert.equal(await estonia.getByRole("button", { name: "Change" }).count(), 0, "Austria owns its addition");
  await estonia.getByLabel("Note").fill("We see the same relay.");
  await estonia.getByLabel("Object", { exact: true }).fill(own);
  await press(estonia, "Dry run");
  await release(estonia, "Austria");
  await press(estonia, "Change");
  await estonia.getByLabel("Note").fill("We see the same relay since Sunday.");
  await press(estonia, "Dry run");
  assert.equal(await release(estonia, "Austria"), joint);
  const addition = await estonia.locator("[data-entry]", { hasText: "since Sunday" }).getAttribute("data-entry");
  await estonia.goto(`/objects/${written}`);
  await press(estonia, /^Notes/, "link");
  await press(estonia, "Add a note", "link");
  await estonia.getByLabel("Note").fill("The relay is sinkholed now.");
  await press(estonia, "Dry run");
  await release(estonia, "Austria, Luxembourg");

  // Estonia asks, and Austria answers all who hold the event.
  const request = await ee.cresset("alert", "ask", written, "--text", "Is there a second stage?");
  await austria.goto(`/cases/${joint}`);
  await shows(austria, /Is there a second stage/);
  await press(austria, "Answer", "link");
  await austria.getByLabel("Your answer").fill("Yes, it comes from stage.tide-tables.example");
  await austria.getByLabel("Also to the other hubs").check();
  await press(austria, "Send the answer");
  for (const hub of [ee, lu]) {
    await eventually("the answer's value is known", async () => (await hub.cresset("lookup", "stage.tide-tables.example")).objects.length === 1);
  }
  assert.doesNotMatch(JSON.stringify(await lu.cresset("alert", "messages", written)), new RegExp(request.id));

  // Austria corrects its event, and both read the same case.
  await austria.goto(`/objects/${written}/notes`);
  await look(austria, "object-with-notes");
  await press(austria, "Correct");
  await austria.getByLabel("Title").fill(`${EVENT} and terminals`);
  await austria.getByLabel("Paste a text").fill("stage.tide-tables[.]example");
  await press(austria, "Find indicators");
  await look(austria, "correct");
  await press(austria, "Dry run");
  assert.equal(await release(austria, "Estonia, Luxembourg"), written);
  assert.match(await text(austria), /stage\[\.\]tide-tables/);
  for (const page of [austria, estonia]) {
    await page.goto(`/cases/${joint}`);
    await shows(page, /and terminals[^]*same relay since Sunday[^]*sinkholed now[^]*second stage[^]*Yes, it comes from/);
    assert.ok((await text(page)).includes(HOSTILE[0]));
  }
  await look(austria, "case");
  await press(austria, "Indicators", "link");
  assert.match(await text(austria), /relay\[\.\]harbour-dues/);
  await look(austria, "case-indicators");
  const entries = async (hub) => (await hub.cresset("case", "show", joint)).timeline.map(({ id }) => id);
  assert.deepEqual(await entries(ee), await entries(at));
  assert.deepEqual(await estonia.locator("[data-entry]").evaluateAll((all) => all.map((entry) => entry.dataset.entry)), await entries(ee));
  assert.deepEqual((await lu.cresset("case", "list")).cases, [], "Luxembourg takes no part");

  // The case leads Austria's report.
  await austria.goto("/report");
  await austria.getByLabel("UUID of an object").fill(joint);
  await press(austria, "Pin object");
  await austria.getByLabel("Key points").fill("Ports in two countries get fake invoices.");
  await press(austria, /^Save$/);
  const [download] = await Promise.all([austria.waitForEvent("download"), austria.getByRole("button", { name: "Download" }).click()]);
  const report = await readFile(await download.path(), "utf8");
  assert.match(report, /Ports in two countries[^]*Who is behind the port invoices/);
  assert.match(report, /Fake invoices against ferry ports and terminals/);
  assert.doesNotMatch(report, /Addition to a joint case/);

  // An addition goes with the object that it names.
  await ee.cresset("withdraw", own, "--class", "error", "--reason", "Another campaign");
  await eventually("the addition is withdrawn", () => at.cresset("show", addition).then(() => false, () => true));
  assert.ok(!(await entries(at)).includes(addition));

  // Austria brings Luxembourg in, and closes the case.
  await austria.goto(`/cases/${joint}`);
  await press(austria, "Correct or close");
  await austria.getByLabel("Progress").selectOption("Complete");
  await austria.getByLabel("Luxembourg").check();
  await look(austria, "case-correct");
  await press(austria, "Dry run");
  await release(austria, "Estonia, Luxembourg");
  await eventually("the case is closed", async () => (await lu.cresset("case", "show", joint)).case.closed);
  await close(austria, estonia);
}

export async function aPastedTextKeepsItsLabelAndItsVictims({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer", BARE);
  await page.goto("/write");
  await page.getByLabel("Paste a text").fill("TLP:AMBER\n\nC2 servers:\nbeacon.quay-cranes[.]example\n\nVictims:\nmail.stevedore.example");
  await page.getByLabel("Title").fill("Beacons from cranes");
  await page.getByLabel("TLP label").selectOption("clear");
  await page.getByLabel("Estonia").check();
  await press(page, "Dry run");
  assert.match(await text(page), /Pick from 2 values\s+The text is marked tlp:amber[^]*A victim/, "the values are shown first");
  await press(page, "Dry run");
  assert.match(await text(page), /goes to Estonia, marked up to TLP:AMBER[^]*will be withheld from Estonia/);
  assert.match(await page.getByRole("row", { name: /stevedore/ }).innerText(), /^(?![^]*Released)/);
  await press(page, "Discard");
  await close(page);
}
