//! The response of a search.

use cresset_hub::text::{format_utc_time, title_with_exercise_marker};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::snippet::Snippet;
use crate::export::format_csv_row;
use crate::row::ObjectRow;

/// A page of hits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchPage {
    /// The hits, in the requested order.
    pub hits: Vec<ObjectSearchHit>,
    /// The `cursor` of the next page; `null` on the last.
    pub next: Option<String>,
    /// The total number of hits. Known only if there is a single page, or all hits were sorted together.
    pub total: Option<usize>,
    /// Whether the words were matched as prefixes, and as endings in titles and names, because no report has them as whole words.
    pub as_prefixes: bool,
    /// Whether the hits are published catalogues such as ATT&CK, because no report matches. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_catalogues: bool,
    /// For each topic whose name can mean several entities, a sentence that offers them. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ambiguous: Vec<String>,
    /// Present if there are too many hits to rank together: they are ranked in groups of this size. Objects with all words in their
    /// title or names fill the first groups, and the latest to arrive come first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ranked_in_groups_of: Option<usize>,
    /// Whether the hub is still indexing after an upgrade. The hits are complete, but searches are slow.
    pub indexing: bool,
    /// Whether the hub cannot read some of its objects, so that hits may be missing.
    pub incomplete: bool,
}

/// An object that a search found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SearchHit)]
pub struct ObjectSearchHit {
    /// The object.
    pub object: ObjectRow,
    /// Where it matched; `null` if only filters selected it.
    pub snippet: Option<Snippet>,
}

impl SearchPage {
    /// Renders the hits as CSV with a header row.
    pub fn to_csv(&self) -> String {
        let mut csv =
            "uuid,title,format,tlp,country,organisation,stored_at,tags,field,match,imported_from,reported\r\n"
                .to_owned();

        for ObjectSearchHit { object, snippet } in &self.hits {
            csv += &format_csv_row([
                &object.uuid,
                &title_with_exercise_marker(&object.title, object.exercise),
                &object.format,
                object.tlp.label(),
                object.country.as_deref().unwrap_or_default(),
                object.organisation.as_deref().unwrap_or_default(),
                &format_utc_time(object.stored_at),
                &object.tags.join(" | "),
                snippet.as_ref().map_or("", |snippet| snippet.field.as_str()),
                &snippet.as_ref().map(Snippet::format_line).unwrap_or_default(),
                object.imported_from.as_deref().unwrap_or_default(),
                &object.format_reported_day(),
            ]);
        }
        csv
    }
}
