// A new member's first day in the console: an import of 300 mixed events under two national rules, and an answer to all
// that waits. Run it with .ci/test-console --pilot.
import assert from "node:assert/strict";
import { it } from "node:test";
import { close, followSignInLink, launch, press, signIn, text } from "./browser.js";
import { up } from "./network.js";
import { inspect } from "./pages.js";
import { event } from "./traffic.js";

const TWO_RULES = `
[[limit]]
id = "amber-near"
at_least = "amber"
only_to = ["LU", "constituents", "misp-servers"]

[[limit]]
id = "energy"
sector = ["energy"]
second_person = true
`;
const ENERGY = 'nis2:impact-sectors-impacted="energy"';

function inventEvents(name, count, tags) {
  return Array.from({ length: count }, (_, number) => {
    const document = event(`Report ${name} ${number}`, "green", [["domain", `host${number}.${name}.example`]]);
    document.Event.Tag = tags.map((tag) => ({ name: tag }));
    return document;
  });
}

it("300 events are imported, and two decisions settle all that waits", async (test) => {
  const { at, ee, down } = await up();
  const browser = await launch();
  test.after(() => browser.close().then(down));
  await at.cresset("policy", "adopt", await at.write("sharing.toml", TWO_RULES), "--reason", "national rules");

  const first = await signIn(browser, at, "duty-officer");
  const { url } = await at.cressetAsColleague("account", "link", "team-lead");
  const second = await followSignInLink(browser, url, "team-lead");
  const findings = [];
  const look = async (page, name, pattern) => {
    findings.push(...(await inspect(page, `pilot-${name}`)));
    assert.match(await text(page), pattern);
  };

  const open = inventEvents("open", 120, ["tlp:green"]);
  const energy = inventEvents("energy", 30, ["tlp:green", ENERGY]);
  const unlabelled = inventEvents("unlabelled", 40, []);
  const amber = inventEvents("amber", 110, ["tlp:amber"]);
  const file = await at.write("import.json", { response: [...open, ...energy, ...unlabelled, ...amber] });

  await first.goto("/release");
  await first.getByLabel("File", { exact: true }).setInputFiles(file);
  await press(first, "Dry run");
  await look(first, "plan", /120 shared, 70 waiting, 110 kept/);
  await press(first, /^Release$/);
  await look(first, "result", /120 shared, 70 waiting, 110 kept/);
  await ee.receive(open.at(-1).Event.uuid);
  await assert.rejects(ee.cresset("show", energy[0].Event.uuid), "nothing leaves without an approval");

  await second.goto("/inbox");
  await look(second, "inbox", /30 items[^]*40 items|40 items[^]*30 items/);
  await press(second, "Decide on 30 items", "link");
  await look(second, "group", /energy/);
  await second.getByLabel("Reason").fill("Checked with the regulator");
  await press(second, "Approve 30 items");
  await look(second, "approved", /30 shared/);

  await press(second, "Decide on 40 items", "link");
  await second.getByLabel("Answer").selectOption("It is TLP:GREEN");
  await second.getByLabel("Reason").fill("Our own reports");
  await press(second, "Answer 40 items");
  await look(second, "answered", /40 shared/);

  assert.deepEqual((await at.cresset("inbox")).groups, []);
  for (const { Event } of [energy.at(-1), unlabelled.at(-1)]) await ee.receive(Event.uuid);
  await assert.rejects(ee.cresset("show", amber[0].Event.uuid), "TLP:AMBER is kept");
  assert.deepEqual(findings, []);
  await close(first, second);
});
