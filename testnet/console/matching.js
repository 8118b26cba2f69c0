// Private matching, from the question to the holder's view of a revealed value.
import assert from "node:assert/strict";
import { close, openTab, press, shows, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { inspect } from "./pages.js";

export async function aValueIsMatchedApprovedAndRevealed({ browser, at, ee, changeRoster }) {
  await changeRoster("--roles", "AT=matching", "--roles", "EE=matching");
  await ee.reconfigure('[matching]\nanswer = "ask"');
  const list = await ee.write("seen.txt", "quiet-relay.example\n");
  await eventually("the list is stored", () => ee.cresset("publish", list, "--label", "amber+strict", "--title", "Seen at a port", "--matchable"));
  await ee.cresset("match", "refresh");

  const asker = await signIn(browser, at, "duty-officer");
  await openTab(asker, "Search", "Matching");
  await asker.getByLabel("Values").fill("QUIET-relay[.]example\nunseen.example");
  await press(asker, "Ask the hubs");
  assert.doesNotMatch(asker.url(), /relay/, "asked values stay out of URLs");
  await shows(asker, /Estonia\s+Waiting\s+It requires manual approval/);

  const holder = await signIn(browser, ee, "duty-officer");
  await openTab(holder, "Search", "Matching");
  await shows(holder, /Austria\s+Up to 16 values\s+Waiting for approval/);
  assert.doesNotMatch(await text(holder), /relay|unseen/);
  assert.deepEqual(await inspect(holder, "matching-approval"), []);
  await press(holder, "Approve the query of Austria");

  await shows(asker, /quiet-relay\[\.\]example\s+Match\s+Estonia[^]*unseen\[\.\]example\s+No match/);
  assert.doesNotMatch(await text(asker), /Unknown/);
  assert.deepEqual(await inspect(asker, "matching-query"), []);
  await asker.getByLabel("Value and hub").selectOption({ index: 1 });
  await press(asker, "Reveal and ask");
  await shows(holder, /Revealed to you/);
  await press(holder, "View the request and your matching objects", "link");
  assert.match(await text(holder), /What do you know about this value\?[^]*Seen at a port/);
  assert.deepEqual(await inspect(holder, "matching-revealed"), []);
  await close(asker, holder);
}
