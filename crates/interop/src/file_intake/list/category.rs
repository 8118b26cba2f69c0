//! Decides from a row's category whether its hosts are victims or attackers.

use super::hint::{has_any_word, has_word, split_words};
use crate::values::classification::HostRole;

/// Longer cells are not categories.
const CATEGORY_BYTES_MAX: usize = 60;
/// Words that indicate a victim in an abuse report, but that vendors use for malware or for sites that serve it.
pub(super) const AMBIGUOUS: &str = "backdoor bot compromised hacked leak ransomware";
const VICTIM_WORDS: &str = "accessible amplification amplifier amplifiers bots defaced drone drones exposed infected \
                            infections misconfigured unpatched victim victims vulnerable infiziert infizierte verwundbar \
                            verwundbare";
/// Services that are reported as `open-NAME` or `scan_NAME`.
const SERVICES: &str = "chargen dns elasticsearch ftp ipmi ldap mdns memcached mongodb mssql mysql netbios ntp portmapper \
                        rdp redis relay resolver resolvers smb snmp ssdp telnet tftp vnc";
const ATTACKER_WORDS: &str = "attacker attackers attacking bruteforce c2 c2s cnc controller controllers ioc iocs indicators \
                              malicious payload phishing scanners";

/// Parses a category, including phrases such as `Accessible RDP` or `Emotet C2`.
pub(super) fn parse_host_role(cell: &str) -> Option<HostRole> {
    if cell.len() > CATEGORY_BYTES_MAX || !cell.starts_with(char::is_alphabetic) || cell.contains(['/', '@']) {
        return None;
    }
    HostRole::from_feed_category(cell).or_else(|| host_role_from_words(&split_words(cell)))
}

fn host_role_from_words(words: &[String]) -> Option<HostRole> {
    let is_open_service =
        matches!(words, [state, service, ..] if has_word("open scan", state) && has_word(SERVICES, service));
    match (is_open_service || has_any_word(words, VICTIM_WORDS), has_any_word(words, ATTACKER_WORDS)) {
        (true, true) => Some(HostRole::Unknown),
        (true, false) => Some(HostRole::Victim),
        (false, true) => Some(HostRole::Infrastructure),
        (false, false) => None,
    }
}

/// Whether a heading says that its values are the attacker's. "Malware" does not: it also heads lists of infected hosts.
pub(super) fn is_attacker_heading(words: &[String]) -> bool {
    host_role_from_words(words) == Some(HostRole::Infrastructure)
}

/// Whether a heading is that of an abuse report: "Bots", "Open resolvers in your network".
pub(super) fn is_victim_heading(words: &[String]) -> bool {
    let is_category = !words.is_empty() && has_word("amplifiers bots drones openresolvers", &words.concat());
    is_category || has_any_word(words, "your ihrem") && host_role_from_words(words) == Some(HostRole::Victim)
}

/// Whether a text is a category that always indicates a victim.
pub(super) fn is_victim_category(text: &str) -> bool {
    text.len() <= CATEGORY_BYTES_MAX
        && HostRole::from_feed_category(text) == Some(HostRole::Victim)
        && !has_word(AMBIGUOUS, &text.to_lowercase())
}
