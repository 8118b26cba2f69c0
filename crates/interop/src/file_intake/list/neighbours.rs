//! Uses neighbouring values to spot doubtful ones: a plain name in defanged text, or a domain among file names.

use super::entry::ListValue;
use super::links::could_be_contact;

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
