//! The parameters that select and order the values of a list. PAN-OS reads URL entries without a scheme.

use cresset_hub::detection::Use;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::{BlockListForm, BlockListSyntax};
use cresset_interop::observable::Observable;
use cresset_protocol::object::marking::Tlp;

use super::object::{BlockValueRow, BlockValueTable};

/// A value's text as the list writes it, and its kind. Rows with the same key are reports of the same value.
pub(super) type ValueKey<'a> = (&'a str, &'static str);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockListFilter {
    pub(super) syntax: BlockListSyntax,
    /// The value types to include. Empty means all.
    pub(super) kinds: Vec<String>,
    pub(super) span_s: Option<u64>,
    pub(super) tlp: Tlp,
    pub(super) min_score: Option<u8>,
    pub(super) keeps_scheme: bool,
    /// Whether the highest scores come first.
    pub(super) is_ranked: bool,
}

impl BlockListFilter {
    /// The text list without parameters.
    pub(super) const PLAIN: Self = Self {
        syntax: BlockListSyntax::Text,
        kinds: Vec::new(),
        span_s: None,
        tlp: Tlp::Red,
        min_score: None,
        keeps_scheme: true,
        is_ranked: false,
    };

    /// Suricata's rules only alert.
    pub(super) fn usage(&self) -> Use {
        if self.syntax == BlockListSyntax::Suricata { Use::Detect } else { Use::Block }
    }

    /// Whether a row is relevant. For Suricata, a row that yields no rule still counts towards its value's score.
    pub(super) fn matches_kind_and_syntax(&self, form: BlockListForm) -> bool {
        (self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == form.kind()))
            && (self.syntax == BlockListSyntax::Suricata || form.variant(self.syntax).is_some())
    }

    /// Whether a relevant row may become an entry.
    pub(super) fn allows_tlp_and_syntax(&self, form: BlockListForm, tlp: Tlp) -> bool {
        tlp <= self.tlp && form.variant(self.syntax).is_some()
    }

    /// The earliest storage time that the list covers.
    pub(super) fn earliest_time(&self, now: u64) -> u64 {
        self.span_s.map_or(0, |span| now.saturating_sub(span))
    }

    pub(super) fn strips_scheme(&self, row: &BlockValueRow) -> bool {
        !self.keeps_scheme && row.form.kind() == "url"
    }

    pub(super) fn entry_text<'a>(&self, table: &'a BlockValueTable, row: &BlockValueRow) -> &'a str {
        if self.strips_scheme(row) { strip_scheme_and_credentials(table.text(row)) } else { table.text(row) }
    }

    pub(super) fn sort_and_merge_key<'a>(&self, table: &'a BlockValueTable, row: &BlockValueRow) -> ValueKey<'a> {
        (self.entry_text(table, row), row.form.kind())
    }

    pub(super) fn write_entry(&self, table: &BlockValueTable, row: &BlockValueRow, lines: &mut String) {
        self.syntax.write(row.form, self.entry_text(table, row), table.pattern(row), lines);
    }
}

const WILDCARDS: [char; 2] = ['*', '^'];
/// PAN-OS compares the tokens between these characters.
const SEPARATORS: [char; 7] = ['.', '/', '?', '&', '=', ';', '+'];

/// Removes the scheme and any user name and password from a canonical URL.
pub(super) fn strip_scheme_and_credentials(url: &str) -> &str {
    let Some((_, rest)) = url.split_once("://") else { return url };
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    authority.rfind('@').and_then(|at| rest.get(at + 1..)).unwrap_or(rest)
}

/// Whether a firewall could read the entry as a pattern or a comment, or block a benign URL or host with it.
pub(super) fn is_unsafe_firewall_entry(entry: &str, guard: &Guard) -> bool {
    // Without a slash, `a.example` can also match `a.example.org`.
    let Some((host, path)) = entry.split_once('/') else { return true };
    let starts_plainly = entry.starts_with(|first: char| first.is_ascii_alphanumeric() || matches!(first, '_' | '['));
    let path = if path.trim_matches(SEPARATORS).is_empty() { "" } else { path };
    let is_benign = |scheme: &str| guard.check(&Observable::read(&format!("{scheme}://{host}/{path}"))).is_some();
    !starts_plainly || entry.contains(WILDCARDS) || is_benign("http") || is_benign("https")
}
