//! Whose hosts a row lists, by its category.

use super::column::{Column, Meaning};
use super::entry::Entry;
use super::hint::{has_any, is_in, words};
use crate::classification::Source;

/// Longer cells are not categories.
const CATEGORY_BYTES_MAX: usize = 60;
/// In an abuse report these are the state of a victim. Vendors use them for kinds of malware, and for sites that serve it.
const AMBIGUOUS: &str = "backdoor bot compromised hacked leak ransomware";
/// Those of them that say nothing about an address either.
const MALWARE_KINDS: &str = "backdoor ransomware";
const VICTIM_WORDS: &str = "accessible amplification amplifier amplifiers bots defaced drone drones exposed infected \
                            infections misconfigured unpatched victim victims vulnerable infiziert infizierte verwundbar \
                            verwundbare";
/// Services that are reported as `open-NAME` or `scan_NAME`.
const SERVICES: &str = "chargen dns elasticsearch ftp ipmi ldap mdns memcached mongodb mssql mysql netbios ntp portmapper \
                        rdp redis relay resolver resolvers smb snmp ssdp telnet tftp vnc";
const ATTACKER_WORDS: &str = "attacker attackers attacking bruteforce c2 c2s cnc controller controllers ioc iocs indicators \
                              malicious payload phishing scanners";

/// What a category says, also as several words: `Accessible RDP`, `Emotet C2`.
pub(super) fn read(cell: &str) -> Option<Source> {
    if cell.len() > CATEGORY_BYTES_MAX || !cell.starts_with(char::is_alphabetic) || cell.contains(['/', '@']) {
        return None;
    }
    Source::of_category(cell).or_else(|| of_words(&words(cell)))
}

fn of_words(words: &[String]) -> Option<Source> {
    let is_open_service =
        matches!(words, [state, service, ..] if is_in("open scan", state) && is_in(SERVICES, service));
    match (is_open_service || has_any(words, VICTIM_WORDS), has_any(words, ATTACKER_WORDS)) {
        (true, true) => Some(Source::Unknown),
        (true, false) => Some(Source::Victim),
        (false, true) => Some(Source::Infrastructure),
        (false, false) => None,
    }
}

/// Whether a heading says that its values are the attacker's. "Malware" does not: it also heads lists of infected hosts.
pub(super) fn names_attackers(words: &[String]) -> bool {
    of_words(words) == Some(Source::Infrastructure)
}

/// Whether a heading is that of an abuse report: "Bots", "Open resolvers in your network".
pub(super) fn heads_victims(words: &[String]) -> bool {
    let is_category = !words.is_empty() && is_in("amplifiers bots drones openresolvers", &words.concat());
    is_category || has_any(words, "your ihrem") && of_words(words) == Some(Source::Victim)
}

/// Whether a text is the name of a category that means a victim wherever it stands.
pub(super) fn is_of_victims(text: &str) -> bool {
    text.len() <= CATEGORY_BYTES_MAX
        && Source::of_category(text) == Some(Source::Victim)
        && !is_in(AMBIGUOUS, &text.to_lowercase())
}

/// What the cells of a row say about its hosts. In an abuse report, a row that says nothing is [`Source::Unknown`].
pub(super) fn of_row(columns: &[Column], cells: &[String], is_abuse_report: bool) -> Option<Source> {
    let all = || columns.iter().zip(cells).map(|(column, cell)| (column, cell.as_str()));
    let categories = || all().filter(|(column, _)| column.is_category).map(|(_, cell)| cell);
    let remarks = || {
        let is_remark = |column: &Column| matches!(column.meaning, Meaning::Ignore | Meaning::Comment | Meaning::Type);
        all().filter(move |(column, _)| is_remark(column)).map(|(_, cell)| cell)
    };
    let has_address = || all().any(|(column, cell)| column.meaning.has_values() && super::cell::is_address(cell));
    let counts = |cell: &str| {
        is_abuse_report || !is_in(if has_address() { MALWARE_KINDS } else { AMBIGUOUS }, &cell.to_lowercase())
    };
    if categories().any(|cell| read(cell) == Some(Source::Victim) && counts(cell))
        || remarks().any(is_of_victims) && has_address()
    {
        return Some(Source::Victim);
    }
    if !is_abuse_report {
        return None;
    }
    let stated = match categories().next() {
        Some(_) => categories().filter_map(read).find(|source| *source != Source::Unknown),
        None => remarks().filter(|cell| !cell.contains(['.', ':'])).find_map(read),
    };
    Some(stated.unwrap_or(Source::Unknown))
}

/// Applies the category of a row to one of its values.
pub(super) fn apply(source: Source, column: &Column, entry: Entry, is_abuse_report: bool) -> Entry {
    match source {
        _ if column.is_hostile => entry,
        // It would take the row's comment abroad, and the hash of a certificate identifies its host.
        Source::Victim if is_abuse_report && entry.is_digest() => Entry { type_name: "target-external", ..entry },
        Source::Victim => entry.of_victim(),
        Source::Attacker if entry.type_name == "ip-dst" && column.header == "source.ip" => {
            Entry { type_name: "ip-src", ..entry }
        }
        Source::Unknown => Entry { has_unknown_role: !entry.is_evident() && !column.states_role(), ..entry },
        _ => entry,
    }
}
