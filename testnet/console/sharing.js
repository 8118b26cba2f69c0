// Searching, releasing and withdrawing, by keyboard, without scripts and at 320 pixels.
import assert from "node:assert/strict";
import { join } from "node:path";
import { BARE, close, followSignInLink, press, shows, signIn, text } from "./browser.js";
import { inspect } from "./pages.js";
import { HOSTILE, event } from "./traffic.js";

const FOUR_EYES = join(import.meta.dirname, "../../docs/guides/policies/four-eyes/rules.cedar");

export async function searchFindsADefangedValue({ browser, at }) {
  const page = await signIn(browser, at, "analyst", BARE);
  await page.getByRole("button", { name: "Menu" }).press("Enter");
  await press(page, "Search", "link");
  await page.getByLabel("Values").fill("login.grid-portal[.]example\nunknown.example");
  await press(page, "Search the list");
  assert.equal(new URL(page.url()).search, "", "sought values stay out of URLs");
  assert.match(await text(page), /1 of 2 values/);
  await press(page, "login[.]grid-portal[.]example", "link");
  await press(page, "Phishing against grid operators", "link");
  assert.match(await text(page), /hxxps:\/\/grid-portal\[\.\]example/);
  assert.equal(await page.locator("a[href*=grid-portal]").count(), 0);
  await close(page);
}

export async function oneAnswerSettlesAGroup({ browser, at, ee }) {
  const submit = async (number) => {
    const document = event(`Unlabelled report ${number}`, "green", [["domain", `host${number}.unlabelled.example`]]);
    document.Event.Tag = [];
    await assert.rejects(at.cresset("publish", await at.write(`unlabelled-${number}.json`, document)), { code: 3 });
    return document.Event.uuid;
  };
  const early = [await submit(1), await submit(2)];
  const page = await signIn(browser, at, "duty-officer");
  await page.goto("/inbox");
  assert.deepEqual(await inspect(page, "inbox-groups"), []);
  await press(page, "Decide on 2 items", "link");
  assert.deepEqual(await inspect(page, "inbox-group"), []);

  // The button covers what the page has shown, and not what arrives meanwhile.
  await submit(3);
  await page.getByLabel("Answer").selectOption("It is TLP:GREEN");
  await page.getByLabel("Reason").fill("Asked the author");
  await press(page, "Answer 2 items");
  assert.match(await text(page), /2 shared[^]*Unlabelled report 3/);
  await Promise.all(early.map((uuid) => ee.receive(uuid)));

  await press(page, "Decide on 1 item", "link");
  await page.getByLabel("Reason").fill("Not ours to share");
  await press(page, "Reject 1 item");
  assert.match(await text(page), /1 rejected/);
  await close(page);
}

export async function aSecondPersonReleasesAndTheFirstWithdraws({ browser, at, ee }) {
  await at.cresset("policy", "adopt", FOUR_EYES, "--reason", "two people for strict labels");
  const first = await signIn(browser, at, "duty-officer", BARE);
  const { url } = await at.cressetAsColleague("account", "link", "team-lead");
  const second = await followSignInLink(browser, url, "team-lead", BARE);
  const onlooker = await signIn(browser, at, "team-lead");
  const look = async (name, url) => (await onlooker.goto(url)) && assert.deepEqual(await inspect(onlooker, name), []);
  const values = [["domain", "relay.ministry-mail.example"], ["text", HOSTILE[0]]];
  const document = event("Backdoor in a mail gateway", "amber+strict", values);
  const { uuid } = document.Event;

  await first.goto("/release");
  await first.getByLabel("File", { exact: true }).setInputFiles(await at.write("backdoor.json", document));
  await first.getByLabel("Estonia").press("Space");
  await press(first, "Dry run");
  assert.match(await text(first), /A second person has to approve/);
  await press(first, /^Release$/);
  await assert.rejects(ee.cresset("show", uuid), "nothing leaves without an approval");

  const approve = async (page) => {
    await page.goto("/inbox");
    await press(page, "Backdoor in a mail gateway", "link");
    await page.getByLabel("Reason").fill("Checked with the ministry");
    await press(page, "Approve");
  };
  await approve(first);
  assert.match(await text(first), /cannot approve your own publish/i);
  await look("waiting-item", first.url());
  await approve(second);
  assert.match(await text(second), /1 shared/);
  await ee.receive(uuid);

  const estonia = await signIn(browser, ee, "duty-officer", BARE);
  assert.equal((await estonia.goto(`/objects/${uuid}`)).status(), 200);
  await first.goto(`/objects/${uuid}`);
  await press(first, /^Withdraw$/, "link");
  await first.getByLabel("Class").selectOption("error");
  await first.getByLabel("Reason").fill("The relay is legitimate");
  await press(first, "Withdraw");
  await shows(estonia, /Not found/);
  await first.goto(`/withdrawals/${uuid}`);
  await shows(first, /Estonia/);
  await look("withdrawal", first.url());
  await close(first, second, onlooker, estonia);
}
