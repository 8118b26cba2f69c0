// One invented object of each kind that has a presentation of its own, beside MISP events and alerts.
import { randomUUID } from "node:crypto";

const now = () => new Date().toISOString();

function bundle() {
  const object = (type, fields) => ({ type, spec_version: "2.1", id: `${type}--${randomUUID()}`, created: now(), modified: now(), ...fields });
  const parts = [
    object("intrusion-set", { name: "Grey Heron" }),
    object("malware", { name: "Reedbed", is_family: true }),
    object("attack-pattern", { name: "Phishing", external_references: [{ source_name: "mitre-attack", external_id: "T1566" }] }),
    object("indicator", { pattern: "[domain-name:value = 'cdn.reedbed.example']", pattern_type: "stix", valid_from: now() }),
  ];
  const description = "The group sends invoices that load a backdoor.";
  const report = object("report", { name: "Grey Heron and its loader", description, published: now(), object_refs: parts.map(({ id }) => id) });
  return { type: "bundle", id: `bundle--${randomUUID()}`, objects: [report, ...parts] };
}

function advisory() {
  const cvss = { version: "3.1", vectorString: "CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H", baseScore: 9.8, baseSeverity: "CRITICAL" };
  const [date, text] = [now(), "A crafted request runs code on the router."];
  return {
    document: {
      category: "csaf_security_advisory", csaf_version: "2.0", title: "Code execution in Example Router",
      distribution: { tlp: { label: "GREEN" } },
      notes: [{ category: "summary", text: "Update the router, or close its management port." }],
      publisher: { category: "vendor", name: "Example Networks", namespace: "https://networks.example" },
      tracking: {
        id: "EN-2026-17", status: "final", version: "1", initial_release_date: date, current_release_date: date,
        revision_history: [{ number: "1", date, summary: "First version" }],
      },
    },
    product_tree: { full_product_names: ["4.1", "4.2"].map((version) => ({ product_id: version, name: `Example Router ${version}` })) },
    vulnerabilities: [{
      cve: "CVE-2026-41017", title: "Command injection", notes: [{ category: "description", text }],
      product_status: { known_affected: ["4.1"], fixed: ["4.2"] },
      scores: [{ products: ["4.1"], cvss_v3: cvss }],
      remediations: [{ category: "vendor_fix", details: "Install version 4.2.", product_ids: ["4.1"] }],
    }],
  };
}

const RULE = `rule Reedbed_Loader {
  meta:
    description = "The loader of the Reedbed backdoor"
    author = "National CERT"
  strings:
    $marker = "reedbed/2.1"
  condition:
    $marker
}
`;

const intelMqEvent = () => ({
  __type: "Event", "feed.name": "Example tracker", "classification.type": "c2-server", "malware.name": "reedbed", tlp: "GREEN",
  "source.ip": "203.0.113.77", "source.port": 443, "source.asn": 64500, "time.observation": `${now().slice(0, 19)}+00:00`,
});

/** Returns their UUIDs. */
export async function publishOneOfEachKind(hub) {
  const publish = async (name, content, ...options) => (await hub.cresset("publish", await hub.write(name, content), ...options)).objects[0].uuid;
  return {
    stix: await publish("bundle.json", bundle(), "--label", "green"),
    advisory: await publish("advisory.json", advisory()),
    rule: await publish("loader.yar", RULE, "--label", "green"),
    events: await publish("events.jsonl", intelMqEvent()),
  };
}
