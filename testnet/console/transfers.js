// Transfers, with Austria's hub as the receiver and a second consortium as the sender.
import assert from "node:assert/strict";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { close, openTab, shows, signIn, text } from "./browser.js";
import { upPartner } from "./network.js";
import { inspect } from "./pages.js";
import { event, publish } from "./traffic.js";

export async function anImportNamesItsOriginAndARefusedFileItsCause({ browser, at, changeRoster }, context) {
  const { se: sender, down } = await upPartner();
  context.after(down);
  const [directory, key] = [join(at.network, "diode"), join(at.network, "transfer.key")];
  await mkdir(directory);
  const id = (await readFile(join(sender.network, "ceremony/consortium.id"), "utf8")).trim();
  const entry = { partner: id, "partner-hub": "AT", agreement: await at.write("agreement.pdf", "Signed"), ceiling: "green", until: "2035-12-31" };
  await changeRoster(...Object.entries(entry).map(([option, value]) => `--${option}=north=${value}`));
  await at.cresset("transfer", "key", "--out", key);
  await at.reconfigure(`[[transfer_in]]\npartner = "north"\ndirectory = "${directory}"`);
  await sender.cresset("account", "add", "isolated", "--kind", "organisation", "--organisation", "National CERT", "--read-only");
  const uuid = await publish(sender, event("Phishing of ferry crews", "green", [["domain", "crew-login.example"]]));
  await sender.reconfigure(`[[transfer_out]]\nname = "south"\naccount = "isolated"\nkey_file = "${key}"\ndirectory = "${directory}"`);
  await at.receive(uuid);
  await writeFile(join(directory, "foreign.transfer"), "This is a letter, and no transfer. ".repeat(100));

  const page = await signIn(browser, at, "duty-officer");
  await page.goto(`/objects/${uuid}`);
  assert.match(await text(page), /Phishing of ferry crews[^]*SE in north[^]*origin verified/);
  const findings = await inspect(page, "object-imported");
  await openTab(page, "Share", "Transfers");
  await shows(page, /north\s+Air gap[^]*north\s+Incoming[^]*Files set aside[^]*foreign\.transfer/);
  findings.push(...(await inspect(page, "transfers-incoming")));

  const sending = await signIn(browser, sender, "duty-officer");
  await openTab(sending, "Share", "Transfers");
  await shows(sending, /south\s+Outgoing\s+Working[^]*as the account isolated/);
  findings.push(...(await inspect(sending, "transfers-outgoing")));
  assert.deepEqual(findings, []);
  await close(page, sending);
}
