//! Spots the values of a list that may not be indicators: report links, contact addresses, and those unlike their neighbours.

use super::entry::{ListValue, TypeAmbiguity};
use super::hint::{has_any_word, has_word, split_words};

/// With more plain URLs or mailboxes than this, they are taken to be indicators and not links or contacts.
const FEW: usize = 3;
/// Sites that only describe threats.
const RESEARCH_SITES: &str = "abuse.ch alienvault.com any.run cisa.gov cve.org first.org fraunhofer.de hybrid-analysis.com \
                              mitre.org nist.gov tria.ge urlscan.io virustotal.com wikipedia.org";
const REPORT_WORDS: &str = "advisories advisory analysis article articles blog blogs bulletin labs news publications report \
                            reports research threat threats whitepaper wiki";
const PAYLOAD_WORDS: &str = "apk aspx bat bin dat dll elf exe hta js msi php ps1 sh zip";
const CONTACTS: &str = "abuse cert cirt contact csirt cti incident incidents intel ncsc research soc threatintel";

pub(super) fn could_be_contact(entry: &ListValue) -> bool {
    let is_site =
        entry.is_host() && (entry.value.starts_with("www.") || has_any_word(&split_words(&entry.value), CONTACTS));
    !entry.is_defanged && (is_site || matches!(entry.type_name, "url" | "link" | "email-src"))
}

/// Whether a mailbox is one at which a provider takes complaints.
pub(super) fn is_abuse_contact(mailbox: &str) -> bool {
    mailbox.split_once('@').is_some_and(|(name, _)| has_any_word(&split_words(name), "abuse hostmaster ipadmin noc"))
}

/// The host and the text after the scheme, for a URL that is not defanged.
fn split_undefanged_url(entry: &ListValue) -> Option<(&str, &str)> {
    let rest = entry.value.strip_prefix("https://").or_else(|| entry.value.strip_prefix("http://"))?;
    let host = rest.split('/').next().filter(|host| host.ends_with(|c: char| c.is_ascii_alphabetic()))?;
    (entry.type_name == "url" && !entry.is_defanged).then_some((host, rest))
}

/// Statistics over a list's values, used to classify unlabelled URLs and mailboxes.
pub(super) struct LinkStatistics {
    /// Whether the list has so few plain URLs, or defangs so many values, that a plain URL stands out.
    are_urls_rare: bool,
    are_mailboxes_rare: bool,
    defangs_urls: bool,
    /// The position of the first indicator that cannot be a link.
    first_indicator: usize,
    hosts: std::collections::HashSet<String>,
}

impl LinkStatistics {
    pub(super) fn from_values<'e>(entries: impl Iterator<Item = &'e ListValue> + Clone) -> Self {
        let count = |is: fn(&ListValue) -> bool| entries.clone().filter(|entry| is(entry)).count();
        let urls = count(|entry| !entry.is_announced && split_undefanged_url(entry).is_some());
        let mailboxes = count(|entry| entry.type_name == "email-src");
        let first_indicator =
            entries.clone().position(|entry| entry.is_for_detection() && (entry.is_host() || !could_be_contact(entry)));
        let defangs_urls = count(|entry| entry.is_defanged && entry.type_name == "url") >= urls;
        let hosts = entries.clone().filter(|entry| urls > 0 && entry.is_host()).map(|entry| entry.value.clone());

        Self {
            are_urls_rare: defangs_urls
                || first_indicator.is_some() && (urls <= FEW || count(|it| it.is_defanged) > urls),
            are_mailboxes_rare: mailboxes <= FEW && first_indicator.is_some(),
            defangs_urls,
            first_indicator: first_indicator.unwrap_or(0),
            hosts: hosts.collect(),
        }
    }

    /// Why the value at this position is more likely context.
    pub(super) fn find_ambiguity(&self, position: usize, entry: &ListValue) -> Option<TypeAmbiguity> {
        let is_unmarked = !entry.is_announced && !entry.is_defanged;
        if entry.type_name == "email-src" {
            let is_contact = is_unmarked && self.is_likely_contact(&entry.value);
            return is_contact.then_some(TypeAmbiguity::ContactOrIndicator);
        }

        let (host, url) = split_undefanged_url(entry)?;
        let is_link = is_research_site(host) || (is_unmarked && self.is_likely_report_link(position, host, url));
        is_link.then_some(TypeAmbiguity::LinkOrIndicator)
    }

    fn is_likely_contact(&self, mailbox: &str) -> bool {
        is_abuse_contact(mailbox) || (self.are_mailboxes_rare && has_any_word(&split_words(mailbox), CONTACTS))
    }

    /// Whether a plain URL stands out from the indicators by its position, spelling or words.
    fn is_likely_report_link(&self, position: usize, host: &str, url: &str) -> bool {
        if !self.are_urls_rare {
            return false;
        }

        let words = split_words(url);
        let is_payload = words.last().is_some_and(|last| has_word(PAYLOAD_WORDS, last)) || self.hosts.contains(host);
        !is_payload && (position < self.first_indicator || self.defangs_urls || has_any_word(&words, REPORT_WORDS))
    }
}

/// Whether the last two labels of a host name a site that only describes threats.
fn is_research_site(host: &str) -> bool {
    let site = host.rmatch_indices('.').nth(1).and_then(|(at, _)| host.get(at + 1..)).unwrap_or(host);
    has_word(RESEARCH_SITES, site)
}

/// Maximum number of non-defanged values in a mail that are treated as passing mentions.
const MENTIONS_MAX: usize = 3;

/// The kind of text that surrounds the values.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TextKind {
    /// Only headings. Such lists are often joined from several sources, of which only some defang.
    #[default]
    List,
    Prose,
    Mail,
}

#[derive(Clone, Copy, Default)]
struct DefangCounts {
    defanged: usize,
    plain: usize,
}

/// Counts defanged and plain values. Many authors defang names but not addresses.
#[derive(Default)]
pub(super) struct DefangStatistics {
    names: DefangCounts,
    addresses: DefangCounts,
}

impl DefangStatistics {
    pub(super) fn from_values<'e>(entries: impl Iterator<Item = &'e ListValue>) -> Self {
        let mut all = Self::default();
        for entry in entries.filter(|entry| entry.is_host_url_or_mailbox()) {
            let counts = if entry.is_address() { &mut all.addresses } else { &mut all.names };
            counts.defanged += usize::from(entry.is_defanged);
            counts.plain += usize::from(is_left_undefanged(entry));
        }
        all
    }

    /// Whether the author would have defanged this value if it were an indicator.
    pub(super) fn is_unexpectedly_undefanged(&self, entry: &ListValue, kind: TextKind) -> bool {
        let alike = if entry.is_address() { self.addresses } else { self.names };
        let is_exception = alike.plain <= alike.defanged;
        let defanged = self.names.defanged + self.addresses.defanged;
        is_left_undefanged(entry)
            && match kind {
                TextKind::List => is_exception && entry.is_host() && could_be_contact(entry),
                TextKind::Prose => is_exception,
                TextKind::Mail => is_exception || defanged > 0 && alike.plain <= MENTIONS_MAX,
            }
    }
}

/// Whether a value could have been defanged but is not. Networks and IPv6 addresses are exempt: few authors defang them.
fn is_left_undefanged(entry: &ListValue) -> bool {
    let is_exempt = entry.has_hostile_heading || entry.is_address() && entry.value.contains([':', '/']);
    entry.is_host_url_or_mailbox()
        && entry.ambiguity.is_none()
        && !entry.is_defanged
        && !entry.is_announced
        && !is_exempt
}

/// Whether a paragraph lists files, so that `dropper.pl` is one too.
pub(super) fn is_file_listing<'e>(entries: impl Iterator<Item = &'e ListValue> + Clone) -> bool {
    let count = |is: fn(&ListValue) -> bool| entries.clone().filter(|entry| is(entry)).count();
    let files = count(|entry| entry.type_name == "filename");
    let hosts = count(|entry| entry.is_host_url_or_mailbox() && !entry.could_be_file);
    files >= 2 && files > 2 * hosts && 2 * files >= count(|entry| entry.could_be_file)
}
