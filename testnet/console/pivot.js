// From a value to all that is known about it, and from an object to those that are related.
import assert from "node:assert/strict";
import { close, press, signIn, text } from "./browser.js";
import { event, publish } from "./traffic.js";

const ADDRESS = "198.51.100.44";
const ACTOR = 'misp-galaxy:threat-actor="Grey Heron"';
const TECHNIQUE = 'misp-galaxy:mitre-attack-pattern="Spearphishing Link - T1566.002"';

/** Two countries' reports of one campaign. Returns their ids. */
export async function reportCampaign({ at, lu, ee }) {
  const values = (domain) => [["ip-dst", ADDRESS], ["domain", "cdn.heron-updates.example"], ["domain", domain]];
  const ids = {
    campaign: await publish(ee, event("Fake updates sent to port operators", "green", values("port-update.example"), [ACTOR, TECHNIQUE])),
    campaignAgain: await publish(lu, event("Loader at a freight forwarder", "green", values("cargo-update.example"), [TECHNIQUE])),
  };
  await Promise.all(Object.values(ids).map((id) => at.receive(id)));
  return ids;
}

/** Names and paths of these pages. Their links are opaque, so they are taken from the pages that have them. */
export async function pivotPages(page, ids) {
  const linkTo = (name) => page.locator("main a[href^='/about/']", { hasText: name }).first().getAttribute("href");
  await page.goto(`/objects/${ids.campaign}`);
  const value = await linkTo("198[.]51[.]100[.]44");
  await page.goto(value);
  const actor = await linkTo("Grey Heron");
  return { related: `/objects/${ids.campaign}/related`, value, actor, "actor-indicators": `${actor}/indicators`, "actor-related": `${actor}/related` };
}

export async function anAddressTellsWhoSawItAndWithWhat({ browser, at }) {
  const page = await signIn(browser, at, "duty-officer");
  // Three clicks from the first page answer the question.
  await press(page, "Search", "link");
  await page.getByLabel("Words or a value").fill("198.51.100[.]44");
  await press(page, "Find objects");
  await press(page, "Who saw it, and related values", "link");
  assert.doesNotMatch(decodeURIComponent(page.url()), /100\W+44/, "sought values stay out of URLs");
  assert.match(await page.getByRole("region", { name: "Verdict" }).innerText(), /Active indicator/);
  const reporters = await page.getByRole("region", { name: "Reporters" }).innerText();
  for (const reporter of ["Estonia", "Luxembourg", "National CERT"]) assert.ok(reporters.includes(reporter), reporters);
  const seenWith = await page.locator(".seen-with").innerText();
  for (const name of ["Grey Heron", "T1566.002", "cdn[.]heron-updates[.]example"]) assert.ok(seenWith.includes(name), seenWith);

  await press(page, "Report a sighting");
  assert.match(await page.getByRole("region", { name: "Sightings by hub" }).innerText(), /This hub\s+1\s+0/);
  await press(page, "Fake updates sent to port operators", "link");
  await press(page, "Related", "link");
  assert.match(await text(page), /Loader at a freight forwarder[^]*shares 2 values/);
  await close(page);
}
