// Invented content for the pages to show.
import { randomUUID } from "node:crypto";
import { publishOneOfEachKind } from "./kinds.js";

/** Text that would break out of an element, an attribute, a text area, an SVG title or a template. */
export const HOSTILE = [
  `<script>alert(1)</script><img src="/hostile" onerror="alert(2)">`,
  `"'></title></textarea></a><svg id="hostile" onload="alert(3)">`,
  `<a href="javascript:alert(4)">a</a> {{ page.token }} &lt;b&gt; <!--`,
];
/** Would show as `invoiceexe.pdf`. */
export const REVERSED = "invoice\u202efdp.exe";

/** A MISP event. */
export function event(info, tlp, values, tags = []) {
  const timestamp = String(Math.floor(Date.now() / 1000));
  const attribute = ([type, value, comment = ""]) => {
    const category = type === "text" ? "Other" : "Network activity";
    return { uuid: randomUUID(), type, category, value, comment, to_ids: type !== "text", timestamp, distribution: "5" };
  };
  return {
    Event: {
      uuid: randomUUID(),
      info,
      date: new Date().toISOString().slice(0, 10),
      timestamp,
      published: true,
      distribution: "3",
      analysis: "1",
      threat_level_id: "2",
      Orgc: { name: "National CERT", uuid: "7d0c6f0e-3b1a-4c55-9d52-6a0f6c1e2b44" },
      Tag: [`tlp:${tlp}`, ...tags].map((name) => ({ name })),
      Attribute: values.map(attribute),
    },
  };
}

/** Publishes an event and returns its UUID. */
export async function publish(hub, document, ...options) {
  await hub.cresset("publish", await hub.write(`${document.Event.uuid}.json`, document), ...options);
  return document.Event.uuid;
}

/** Sends an alert and returns its id. */
export async function alert(hub, title, severity, label, ...options) {
  return (await hub.cresset("alert", "send", "--title", title, "--severity", severity, "--label", label, ...options)).id;
}

/** Fills Austria's console, and returns the ids of what it holds. */
export async function populate({ at, lu, ee }) {
  const contact = `[[contact]]\nrole = "duty-officer"\nname = "Duty desk"\nphones = ["+352 555 0100"]\n`;
  const rest = `emails = ["duty@lu.hub.example"]\nhours = "24/7"\nlanguages = ["en"]\n`;
  await lu.cresset("peer", "contacts", "state", await lu.write("contacts.toml", contact + rest));
  const area = [[[23.2, 59.45], [25.4, 59.65], [25.3, 60], [23.1, 59.8], [23.2, 59.45]]];
  const geometry = await ee.write("area.json", { type: "Polygon", coordinates: area });
  const values = [["domain", "login.grid-portal.example"], ["url", "https://grid-portal.example/sso/reset"]];
  const phishing = await publish(ee, event("Phishing against grid operators", "green", values, ['misp-galaxy:sector="Energy"']));
  const hostileValues = HOSTILE.map((text) => ["text", text, text]).concat([["domain", "hostile.example", REVERSED]]);
  const ids = {
    phishing,
    hostileEvent: await publish(ee, event(HOSTILE[0], "green", hostileValues, [HOSTILE[1]])),
    warning: await alert(ee, "Wiper spreading through a remote maintenance tool", "critical", "amber", "--to", "AT,LU",
      "--kind", "large-scale", "--sector", "energy,transport", "--country", "EE,LV,FI", "--aware-at", "25m",
      "--acknowledge-by", "1h", "--related", phishing,
      "--description", "Three operators report wiped engineering stations.\n\nDisconnect the maintenance tool and keep its logs."),
    sensor: await alert(ee, "Anchor dragged near a cable in the Gulf of Finland", "medium", "green", "--sector", "undersea",
      "--sensor", "das", "--geometry", geometry, "--asset", "Example cable 2", "--imagery", "https://imagery.example/scene/4711"),
    hostileAlert: await alert(lu, HOSTILE[1], "low", "green", "--description", `${HOSTILE.join("\n")}\n${REVERSED}\n${"w".repeat(300)}`,
      "--sensor", HOSTILE[0], "--geometry", geometry, "--asset", HOSTILE[2], "--imagery", "javascript:alert(5)"),
    exercise: await alert(lu, "Ransomware at a regional hospital", "high", "green", "--exercise", "--sector", "health"),
    red: await alert(ee, "Named victim of an ongoing intrusion", "high", "red", "--to", "AT"),
    overdue: await alert(at, "Exploited flaw in a VPN gateway", "high", "green", "--acknowledge-by", "2s", "--country", "AT"),
  };
  ids.request = (await ee.cresset("alert", "ask", phishing, "--text", "Have your grid operators seen these domains?")).id;
  ids.hostileRequest = (await lu.cresset("alert", "ask", "--label", "green", "--text", HOSTILE[2])).id;
  Object.assign(ids, await publishOneOfEachKind(ee));
  await Promise.all(Object.values(ids).map((id) => at.receive(id)));
  await ee.receive(ids.overdue);
  await ee.cresset("alert", "ack", ids.overdue);
  return ids;
}
