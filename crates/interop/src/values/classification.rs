//! Maps abuse report categories to the role of the reported host. Used for IntelMQ events and indicator lists.

use cresset_protocol::object::marking::IdentifierRole;

/// The role of the reported host (IntelMQ's `source.*`), by `classification.type` (Reference Security Incident Taxonomy).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostRole {
    /// A machine that attacks others.
    Attacker,
    /// A server or name that victims are led to.
    Infrastructure,
    /// Public infrastructure and unlawful content: shared, but no reason to block.
    Informational,
    /// A system that is infected, compromised or vulnerable.
    Victim,
    /// The classification does not say.
    Unknown,
}

impl HostRole {
    /// Says what an abuse report's category (IntelMQ's `classification.type`) implies about the reported host. The
    /// host of a `scanner` report attacks others, while that of an `infected-system` report is a victim, whose
    /// address needs protection. Returns `None` for a category that IntelMQ does not have.
    pub(crate) fn from_classification(classification: &str) -> Option<Self> {
        Some(match classification {
            "brute-force" | "ddos" | "dos" | "exploit" | "ids-alert" | "sabotage" | "scanner" | "sniffing" | "spam" => {
                Self::Attacker
            }

            // The host serves an attack, for example with malware or a phishing page.
            "blacklist" | "c2-server" | "dga-domain" | "malware" | "malware-configuration" => Self::Infrastructure,
            "malware-distribution" | "masquerade" | "phishing" | "social-engineering" => Self::Infrastructure,

            // Worth knowing about, but not an attack in itself.
            "copyright" | "harmful-speech" | "proxy" | "tor" | "violence" => Self::Informational,

            // The host has been harmed, or is open to attack.
            "application-compromise" | "burglary" | "data-leak" | "data-loss" | "ddos-amplifier" => Self::Victim,
            "infected-system" | "information-disclosure" | "misconfiguration" | "outage" => Self::Victim,
            "potentially-unwanted-accessible" | "privileged-account-compromise" | "system-compromise" => Self::Victim,
            "unauthorised-information-access" | "unauthorised-information-modification" => Self::Victim,
            "unauthorized-use-of-resources" | "unprivileged-account-compromise" => Self::Victim,
            "vulnerable-system" | "weak-crypto" => Self::Victim,

            "other" | "test" | "undetermined" => Self::Unknown,

            // The names of IntelMQ 2, which IntelMQ 3 still reads.
            "c&c" | "c2server" | "dga domain" | "malware configuration" => Self::Infrastructure,
            "ids alert" => Self::Attacker,
            "backdoor" | "botnet drone" | "compromised" | "defacement" | "infected system" | "leak" => Self::Victim,
            "ransomware" | "vulnerable client" | "vulnerable service" => Self::Victim,
            "unknown" => Self::Unknown,
            _ => return None,
        })
    }

    /// Accepts IntelMQ's types and the categories of n6, Team Cymru, Shadowserver and similar feeds, ignoring case
    /// and separators.
    pub(crate) fn from_feed_category(category: &str) -> Option<Self> {
        let name = category.trim().to_lowercase().replace([' ', '_'], "-");
        Some(match name.as_str() {
            "bruteforce" | "darknet" | "dos-attacker" | "honeypot" | "scanners" | "scanning" | "server-exploit" => {
                Self::Attacker
            }
            "blocklist" | "botnet-cc" | "c2" | "cnc" | "command-and-control" | "controller" | "fraud" => {
                Self::Infrastructure
            }
            "malurl" | "malware-action" | "malware-download" | "malwareurl" | "phish" => Self::Infrastructure,
            "malware-url" | "payload-delivery" | "sandbox-url" | "scam" | "spam-url" => Self::Infrastructure,
            "distribution-site" | "payment-site" => Self::Infrastructure,
            "amplifier" | "bot" | "bots" | "ddos-target" | "deface" | "dos-victim" | "drone" | "hacked" => Self::Victim,
            "compromised-account" | "compromised-host" | "infected" | "infected-host" | "infection" => Self::Victim,
            "malware-infection" | "open-resolver" | "openrelay" | "openresolver" | "openresolvers" => Self::Victim,
            "vulnerable" | "zombie" => Self::Victim,
            // The URL of a web inject can be that of the attacked bank.
            "dns-query" | "flow" | "flow-anomaly" | "webinject" => Self::Unknown,
            _ => {
                return Self::from_classification(&name).or_else(|| Self::from_classification(&name.replace('-', " ")));
            }
        })
    }

    /// Whether an event is about the machine at `source.ip`, whatever names it has.
    pub(crate) const fn concerns_source_ip_host(self) -> bool {
        matches!(self, Self::Attacker | Self::Victim)
    }

    pub(crate) const fn to_identifier_role(self) -> IdentifierRole {
        match self {
            Self::Attacker | Self::Infrastructure | Self::Informational => IdentifierRole::Attacker,
            Self::Victim => IdentifierRole::Victim,
            Self::Unknown => IdentifierRole::Unknown,
        }
    }
}
