// The story of `make console`, followed as "Follow a story" in the console's guide tells it. Run it with .ci/test-console --story.
import assert from "node:assert/strict";
import { it } from "node:test";
import { close, launch, press, shows, signIn, text } from "./browser.js";
import { upWith } from "./network.js";
import { inspect } from "./pages.js";

const ALERT = "Grid operators' VPN gateways are compromised";
const EVENT = "three grid operators breached";
const ADVISORY = "Authentication bypass in the Example VPN Gateway";

it("the story can be followed to its end", async (test) => {
  const { at, lu, down } = await upWith("--month");
  const browser = await launch();
  test.after(() => browser.close().then(down));
  const page = await signIn(browser, at, "duty-officer");
  const findings = [];
  const look = async (name, pattern) => {
    findings.push(...(await inspect(page, `story-${name}`)));
    assert.match(await text(page), pattern);
  };
  const find = async (words) => {
    await page.goto("/search");
    await page.getByLabel("Words or a value").fill(words);
    await press(page, "Find objects");
  };

  await shows(page, /Objects shared/);
  await look("situation", new RegExp(ALERT));
  await press(page, "Since my last visit", "link");
  await look("overnight", new RegExp(`${ALERT}[^]*${EVENT}`));
  await press(page, ALERT, "link");
  await press(page, "Acknowledge");
  await look("alert", new RegExp(ADVISORY));
  const alert = page.url();

  await press(page, EVENT, "link");
  await look("event", /Frost Marten/);
  await press(page, "Related", "link");
  await look("related", /calls a known server/);
  await press(page, /^Indicators/, "link");
  await press(page, "203[.]0[.]113[.]250", "link");
  await look("address", /Estonia[^]*Luxembourg/);
  await find("coldspark");
  await look("search", /Coldspark: /);
  await press(page, "Everything about this malware", "link");
  await look("campaign", /Austria/);
  await press(page, "Related", "link");
  await look("campaign-related", /Frost Marten/);

  await page.goto(alert);
  await press(page, ADVISORY, "link");
  await look("advisory", /CVE-2026-990077[^]*exploited/i);
  await press(page, "Which constituents does this concern?", "link");
  await look("constituents", /Alpengrid[^]*City Waterworks/);
  assert.doesNotMatch(await text(page), /Harbour Authority/);
  await press(page, "Alpengrid", "link");
  await look("constituent", /198\[?\.\]?51\[?\.\]?100\[?\.\]?10/);

  await page.goto(alert);
  await press(page, "Prepare early warning", "link");
  await page.getByLabel("Your assessment").fill("One of our grid operators is affected too.");
  await press(page, "Send the early warning");
  const network = await signIn(browser, lu, "duty-officer");
  await network.goto("/inbox");
  await shows(network, /Early warning/i);

  await page.goto("/report");
  await look("report", /CVE-2026-990077/);
  assert.deepEqual(findings, []);
  await close(page, network);
});
