//! The first page of a report as data: key points, who is affected, and what to do.

use cresset_messages::Locale;
use serde::{Deserialize, Serialize};

use crate::selection::LinkedCount;

/// What a reader must know.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyPoint {
    /// The analyst's sentence, or the headline of an entry.
    pub text: String,
    /// The id of the entry, if it is one.
    pub entry: Option<String>,
    /// Who reported the entry, and whom it concerns.
    pub detail: Option<String>,
    /// The analyst's comment on the entry.
    pub comment: Option<String>,
}

/// Who is affected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Affected {
    /// The sectors that open warnings, pinned objects or the period's objects name, in this order of precedence.
    pub sectors: Vec<AffectedSector>,
    /// `None` in a report for other hubs, and in one that somebody other than the hub's staff has asked for.
    pub constituents: Option<ConstituentCount>,
}

/// A sector that is named.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AffectedSector {
    /// Its id as an entry.
    pub entry: String,
    /// The display name.
    pub name: String,
    /// The number of listed warnings that name it.
    pub warnings: usize,
    /// The objects of the period that name it.
    pub objects: LinkedCount,
    /// The number of constituents in it, if the report counts them.
    pub constituents: Option<usize>,
}

/// Numbers of constituent organisations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConstituentCount {
    /// Those whose products, networks or domains are named by an object of the period, by the related objects of an
    /// open warning, or by an exploited vulnerability.
    pub concerned: usize,
    /// Those that have registered any.
    pub with_assets: usize,
    pub in_sectors: usize,
    /// Always `false`, because all objects are compared. Released clients expect the field.
    pub is_partial: bool,
}

impl AffectedSector {
    /// Why it is listed, such as `1 open warning, 3 objects`.
    pub fn format_mentions(&self, locale: &Locale) -> String {
        let counts = [(self.warnings as u64, "report-warning-count"), (self.objects.count, "report-object-count")];
        let named = counts.into_iter().filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(named.map(|(count, id)| locale.message(id).with_count(count).to_string()));
        if parts.is_empty() { locale.text("report-a-key-point") } else { parts.join(", ") }
    }
}

impl ConstituentCount {
    /// The numbers in one or two sentences.
    pub fn to_sentences(&self, locale: &Locale) -> String {
        let concerned = match self.with_assets {
            0 => locale.message("report-concerned-unknown"),
            all => locale.message("report-concerned").with_count(self.concerned).with_number("all", all),
        };
        match self.in_sectors {
            0 => concerned.to_string(),
            count => format!("{concerned} {}", locale.message("report-in-sectors").with_count(count)),
        }
    }
}
