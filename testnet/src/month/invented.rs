//! Invented threat intelligence in every format. Names are fictional, and addresses are from the ranges for documentation.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use cresset_sim::random::SeededRandom;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::fixture::uuid_of;
use crate::hub::Hub;

const ADVISORY: &str = include_str!("../../samples/advisory.json");
const STIX_GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
const NETWORKS: [&str; 3] = ["192.0.2", "198.51.100", "203.0.113"];
const HOSTS: [&str; 10] = ["login", "portal", "cdn", "update", "sso", "files", "mail", "api", "secure", "static"];
const PRODUCTS: [&str; 5] = ["Pump Controller", "VPN Gateway", "Signal Relay", "Imaging Archive", "Substation RTU"];
const FLAWS: [&str; 3] = ["Command injection", "Authentication bypass", "Unauthenticated file upload"];

pub(super) const DAYS: u64 = 30;
pub(super) const DAY_S: i64 = cresset_protocol::ids::SECONDS_PER_DAY as i64;

/// An attack that several hubs observe, so that their values overlap.
pub(super) struct Campaign {
    pub(super) name: &'static str,
    actor: &'static str,
    /// Of MITRE ATT&CK, as MISP's galaxy names them.
    techniques: [&'static str; 2],
    titles: [&'static str; 3],
    /// As MISP's galaxy names it.
    sector: &'static str,
    /// The kind of organisation that reports it.
    reporter: &'static str,
    domain: &'static str,
    /// The day of the month on which it is most active.
    peak: u64,
}

macro_rules! campaigns {
    ($($name:literal $sector:literal $reporter:literal $domain:literal $peak:literal $actor:literal $techniques:expr, $titles:expr;)+) => {
        [$(Campaign { name: $name, sector: $sector, reporter: $reporter, domain: $domain, peak: $peak,
            actor: $actor, techniques: $techniques, titles: $titles }),+]
    };
}

static CAMPAIGNS: [Campaign; 7] = campaigns! {
    "Ferrywright" "Maritime" "Transport ISAC" "ferry-refund" 4 "Harbour Moth"
        ["Spearphishing Attachment - T1566.001", "Malicious File - T1204.002"],
        ["refund lures sent to port agents", "loader in booking confirmations", "new download servers"];
    "Tallyman" "Bank" "Finance CERT" "bank-verify" 10 "Copper Magpie"
        ["Spearphishing Link - T1566.002", "Web Portal Capture - T1056.003"],
        ["phishing kit imitates online banking", "text messages lead to a fake login", "kit moves to new hosting"];
    "Nightward" "Health" "Health CERT" "clinic-portal" 16 "Grey Lantern"
        ["Data Encrypted for Impact - T1486", "Remote Access Software - T1219"],
        ["ransomware staging in hospital networks", "remote access tool before encryption", "exfiltration servers"];
    "Paperkite" "Government, Administration" "National CERT" "tender-docs" 20 "Velvet Heron"
        ["Password Spraying - T1110.003", "Spearphishing Attachment - T1566.001"],
        ["tender documents with a backdoor", "password spraying against ministries", "command servers"];
    "Mudlark" "Water" "Utilities SOC" "plc-firmware" 23 "Silt Otter"
        ["Default Accounts - T1078.001", "Active Scanning - T1595"],
        ["scans for exposed pump controllers", "logins with default passwords", "fake firmware updates"];
    "Relaycrow" "Telecoms" "National CERT" "router-check" 26 "Tin Starling"
        ["Multi-hop Proxy - T1090.003", "Botnet - T1584.005"],
        ["home routers used as proxies", "botnet exploits edge devices", "new relay nodes"];
    "Coldspark" "Energy" "Utilities SOC" "grid-maintenance" 30 "Frost Marten"
        ["Exploit Public-Facing Application - T1190", "Web Shell - T1505.003"],
        ["spear phishing of grid operators", "web shell on VPN gateways", "reconnaissance of substations"];
};

/// The campaign that peaks on the last day.
pub(super) static LATEST_CAMPAIGN: &Campaign = &CAMPAIGNS[6];

/// Generates one hub's documents for one day.
pub(super) struct DemoDataGenerator<'a> {
    pub(super) random: &'a mut SeededRandom,
    pub(super) country: &'a str,
    pub(super) day: u64,
    /// POSIX seconds.
    pub(super) now: i64,
}

impl DemoDataGenerator<'_> {
    /// A MISP event with a TLP such as `green`.
    pub(super) fn generate_event(&mut self, tlp: &str) -> Value {
        let campaign = self.pick_campaign();
        self.generate_campaign_event(campaign, self.country, tlp)
    }

    /// A MISP event about `campaign`, from an organisation in `country`.
    pub(super) fn generate_campaign_event(&mut self, campaign: &Campaign, country: &str, tlp: &str) -> Value {
        let tags = self.generate_tags(campaign, tlp);
        let attributes = self.generate_attributes(campaign);
        let creator = format!("{} {country}", campaign.reporter);

        json!({ "Event": {
            "uuid": self.random_uuid(), "info": format!("{}: {}", campaign.name, self.random.pick(&campaign.titles)),
            "timestamp": self.now.to_string(), "date": &format_time(self.now)[..10], "published": true, "threat_level_id": "2", "analysis": "1",
            "distribution": "3",
            "Orgc": { "name": creator, "uuid": uuid_of(&creator) },
            "Tag": tags,
            "Attribute": attributes,
        }})
    }

    /// The labels and galaxy tags of an event. Most events name their sector.
    fn generate_tags(&mut self, campaign: &Campaign, tlp: &str) -> Vec<Value> {
        let mut tags = vec![format!("tlp:{tlp}"), "PAP:GREEN".to_owned()];
        tags.push(format!("misp-galaxy:threat-actor=\"{}\"", campaign.actor));
        tags.push(format!("misp-galaxy:malpedia=\"{}\"", campaign.name));
        tags.push(format!("misp-galaxy:mitre-attack-pattern=\"{}\"", self.random.pick(&campaign.techniques)));
        if self.random.next_bool_per_mille(850) {
            tags.push(format!("misp-galaxy:sector=\"{}\"", campaign.sector));
        }
        tags.iter().map(|name| json!({ "name": name })).collect()
    }

    /// Up to eleven distinct indicators of a campaign, as MISP attributes.
    fn generate_attributes(&mut self, campaign: &Campaign) -> Vec<Value> {
        let first_seen = self.random_recent_time();

        // Keyed by value, so that a value that is drawn twice appears once.
        let mut attributes: BTreeMap<String, Value> = BTreeMap::new();
        for _ in 0..self.random.next_in_range(3..12) {
            let (kind, category, value) = match self.random.next_below(4) {
                0 => ("domain", "Network activity", self.random_domain(campaign)),
                1 => ("ip-dst", "Network activity", self.random_address(campaign)),
                2 => {
                    let url = format!("https://{}/{}", self.random_domain(campaign), self.random.pick(&HOSTS));
                    ("url", "Network activity", url)
                }
                _ => ("sha256", "Payload delivery", HEXLOWER.encode(&self.random.next_32_bytes())),
            };
            let attribute =
                json!({ "type": kind, "category": category, "value": value, "to_ids": true, "first_seen": first_seen });
            attributes.insert(value, attribute);
        }
        attributes.into_values().collect()
    }

    /// A document in another format, with the ending of its file name.
    pub(super) fn generate_non_misp_document(&mut self, turn: u64) -> (&'static str, String) {
        let campaign = self.pick_campaign();
        match turn % 6 {
            0 => ("json", self.generate_stix_bundle(campaign).to_string()),
            1 => ("ndjson", self.generate_intelmq_events(campaign)),
            2 => ("json", self.generate_advisory()),
            3 => ("yar", self.generate_yara_rule(campaign)),
            4 => ("yml", self.generate_sigma_rule(campaign)),
            _ => (
                "txt",
                format!(
                    "# TLP:GREEN\n# PAP:GREEN\n{}\n{}\n",
                    self.random_domain(campaign),
                    self.random_address(campaign)
                ),
            ),
        }
    }

    /// A domain that some hub has probably reported.
    pub(super) fn generate_campaign_domain(&mut self) -> String {
        let campaign = self.pick_campaign();
        self.random_domain(campaign)
    }

    fn generate_stix_bundle(&mut self, campaign: &Campaign) -> Value {
        let now = format_time(self.now);
        let pattern = format!("[domain-name:value = '{}']", self.random_domain(campaign));

        let malware = self.generate_stix_object("malware", json!({ "name": campaign.name, "is_family": true }));
        let indicator = self.generate_stix_object(
            "indicator",
            json!({ "name": "Command server", "pattern": pattern, "pattern_type": "stix", "valid_from": now }),
        );
        let name = format!("{}: analysis of the infrastructure", campaign.name);
        let report = self.generate_stix_object(
            "report",
            json!({ "name": name, "published": now, "object_refs": [malware["id"], indicator["id"]] }),
        );

        json!({ "type": "bundle", "id": format!("bundle--{}", self.random_uuid()), "objects": [report, malware, indicator] })
    }

    /// Completes `fields` to a TLP:GREEN STIX object with a random id.
    fn generate_stix_object(&mut self, kind: &str, mut fields: Value) -> Value {
        let now = format_time(self.now);
        let common = json!({ "type": kind, "spec_version": "2.1", "id": format!("{kind}--{}", self.random_uuid()),
            "created": now, "modified": now, "object_marking_refs": [STIX_GREEN] });
        for (key, value) in common.as_object().into_iter().flatten() {
            fields[key] = value.clone();
        }
        fields
    }

    fn generate_intelmq_events(&mut self, campaign: &Campaign) -> String {
        let event = |_| {
            let event = json!({ "feed.name": format!("Honeypots {}", self.country), "tlp": "GREEN",
                "classification.type": self.random.pick(&["scanner", "brute-force"]), "source.ip": self.random_address(campaign),
                "time.source": self.random_recent_time() });
            format!("{event}\n")
        };
        (0..20).map(event).collect()
    }

    fn generate_advisory(&mut self) -> String {
        let product = *self.random.pick(&PRODUCTS);
        let number = self.random.next_in_range(1_000..10_000);
        build_advisory(product, self.random.pick::<&str>(&FLAWS), number, self.now)
    }

    fn generate_yara_rule(&mut self, campaign: &Campaign) -> String {
        let name = campaign.name;
        let day = self.day;
        let domain = self.random_domain(campaign);
        format!(
            "// TLP:GREEN\nrule {name}_Loader_{day}\n{{\n    meta:\n        description = \"Loader of {name}\"\n    \
             strings:\n        $server = \"{domain}\" ascii wide\n    condition:\n        $server\n}}\n"
        )
    }

    fn generate_sigma_rule(&mut self, campaign: &Campaign) -> String {
        let name = campaign.name;
        let id = self.random_uuid();
        let domain = self.random_domain(campaign);
        format!(
            "title: DNS queries of {name}\nid: {id}\nstatus: experimental\ntags:\n    - tlp.green\nlogsource:\n    category: dns\n\
             detection:\n    selection:\n        query|endswith: {domain}\n    condition: selection\nlevel: high\n"
        )
    }

    /// Draws three campaigns, and picks the one closest to its peak.
    fn pick_campaign(&mut self) -> &'static Campaign {
        let [first, others @ ..] = [(); 3].map(|()| self.random.pick(&CAMPAIGNS));
        let distance = |campaign: &Campaign| campaign.peak.abs_diff(self.day);
        others.into_iter().fold(first, |best, next| if distance(next) < distance(best) { next } else { best })
    }

    fn random_domain(&mut self, campaign: &Campaign) -> String {
        format!("{}.{}{}.example", self.random.pick(&HOSTS), campaign.domain, self.random.pick(&["", "-eu", "24"]))
    }

    fn random_address(&mut self, campaign: &Campaign) -> String {
        format!("{}.{}", self.random.pick(&NETWORKS), campaign.peak * 7 + self.random.next_below(20))
    }

    fn random_recent_time(&mut self) -> String {
        format_time(self.now - self.random.next_in_range(1_800..130_000).cast_signed())
    }

    fn random_uuid(&mut self) -> String {
        uuid_of(&self.random.next().to_string())
    }
}

/// A CSAF advisory about version 4.1 of a product. The number is that of the advisory and the end of its CVE id.
pub(super) fn build_advisory(product: &str, flaw: &str, number: u64, now: i64) -> String {
    ADVISORY
        .replace("Pump Controller", product)
        .replace("pump_controller", &product.to_lowercase().replace(' ', "_"))
        .replace("Command injection", flaw)
        .replace("0042", &format!("{number:04}"))
        .replace("2026-09-14T08:00:00Z", &format_time(now))
        .replace("; the case is called red-canary", "")
}

/// RFC 3339.
pub(super) fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or_default().to_string()
}

pub(super) fn write_hub_file(hub: &Hub<'_>, name: &str, content: &str) -> Result<PathBuf> {
    let path = hub.site.directory.join(name);
    std::fs::write(&path, content).with_context(|| format!("cannot write `{}`", path.display()))?;
    Ok(path)
}
