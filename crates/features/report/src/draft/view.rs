//! The draft as an analyst sees it.

use cresset_interop::alert::tlp_label;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

use super::content::EntryState;

/// The draft, with the entries of the report for one period and audience.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DraftView {
    /// Counts the changes of the texts.
    pub revision: u64,
    /// When the draft was last changed, in POSIX seconds.
    pub changed: Option<u64>,
    /// The key points, one on each line.
    pub key_points: String,
    /// What to do, one action on each line.
    pub actions: String,
    pub assessment: String,
    /// The label of the texts and comments.
    #[serde(with = "tlp_label")]
    pub label: Tlp,
    /// The entries that the reader and the audience may see: first the pinned ones in order, last the dropped ones.
    pub entries: Vec<ReportEntry>,
    /// What the analyst should know, such as that a text is left out for this audience.
    pub warnings: Vec<String>,
}

/// Something in a report that an analyst can pin, drop or comment on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportEntry {
    /// An object's UUID, a CVE id, or a name that begins with `topic:`, `values:`, `burst:` or `sector:`.
    pub id: String,
    /// What it is, in one line.
    pub headline: String,
    /// Who reported it, and when.
    pub detail: String,
    /// The analyst's decision.
    pub state: EntryState,
    /// The analyst's comment.
    pub comment: Option<String>,
    /// The number of constituents whose registered assets it names; 0 if the report does not count them.
    pub constituents: usize,
}

impl ReportEntry {
    /// The detail, and whom the entry concerns.
    pub(crate) fn format_detail(&self, locale: &Locale) -> String {
        match self.describe_constituents(locale) {
            Some(concerned) => format!("{} · {concerned}", self.detail),
            None => self.detail.clone(),
        }
    }

    /// Says how many constituents the entry concerns, if any.
    pub(crate) fn describe_constituents(&self, locale: &Locale) -> Option<String> {
        let whom = locale.message("report-constituent-count").with_count(self.constituents);
        (self.constituents > 0).then(|| locale.message("report-concerns").with("whom", whom).to_string())
    }
}
