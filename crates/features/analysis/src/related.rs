//! The objects that are related to one, with the reasons for each. [`Reader::related`] finds and ranks them.

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, COMMON_ABOVE, Correlation, FEATURES_MAX, Hit, Reader};
use cresset_interop::feature::Feature;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{AnalysisError, QueryError};
use crate::mention::Mention;
use crate::row::ObjectRow;

/// Shared values, and shared techniques, that are named for each related object.
const REASONS_MAX: usize = 10;

/// An object with those that share its values or ATT&CK techniques.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RelatedObjects {
    /// The object that was asked about.
    pub object: ObjectRow,
    /// The best 20, best first.
    pub related: Vec<RelatedObject>,
    /// How many are related.
    pub total: usize,
    /// What was looked up.
    pub coverage: RelatedCoverage,
}

/// A related object and the reasons.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RelatedObject {
    /// Which one.
    pub object: ObjectRow,
    /// Up to 1 for its values and up to 1 for its techniques. It grows with the share of both objects that they have in common, and
    /// with how rare that is.
    pub score: f64,
    /// How many values both have.
    pub shared_values: usize,
    /// How many techniques both have.
    pub shared_techniques: usize,
    /// The ten rarest of those values, then of those techniques.
    pub reasons: Vec<Mention>,
}

/// Which of an object's values and techniques were looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RelatedCoverage {
    /// How many it has.
    pub terms: usize,
    /// How many were looked up. Benign values are not.
    pub looked_up: usize,
    /// How many of those relate nothing, because more than 50 objects have them.
    pub common: usize,
    /// Whether the limit of 1,000 left any out.
    pub cut: bool,
    /// Whether any were left out because the hub is still indexing its objects.
    pub indexing: bool,
}

/// The objects that are related to the one with a UUID; `None` if that is absent or hidden. It reads no TLP:RED, and blocks.
pub fn related(
    context: &GatewayContext,
    reader: &Reader<'_>,
    uuid: &str,
) -> Result<Option<RelatedObjects>, AnalysisError> {
    let id = ObjectUuid::parse_hyphenated(&uuid.trim().to_lowercase());
    let id = id.map_err(|_| QueryError::expected("uuid", uuid, "the UUID of an object"))?;
    let reader = reader.of_all_formats().without_red();
    Ok(reader.get(&id)?.map(|shown| related_to(context, &reader, &shown)).transpose()?)
}

/// The same for an object that is open, perhaps with its TLP:RED.
pub fn related_to(
    context: &GatewayContext,
    reader: &Reader<'_>,
    shown: &AuthorisedView,
) -> Result<RelatedObjects, StoreError> {
    let Correlation { hits, total, features, looked_up, common, is_cut, is_indexing } =
        reader.related(shown, &context.publisher.benign.guard())?;
    let quiet = reader.of_all_formats().without_red();
    let mut related = Vec::new();
    for Hit { object, score, shared } in hits {
        let Some(row) = ObjectRow::of(context, &quiet, &object)? else { continue };
        let object = row.with_origin(&quiet, &object.handle, &object.grant)?;
        let (values, techniques): (Vec<_>, Vec<_>) =
            shared.iter().partition(|it| matches!(it.feature, Feature::Value(_)));
        let named = values.iter().take(REASONS_MAX).chain(techniques.iter().take(REASONS_MAX));
        related.push(RelatedObject {
            object,
            score: (score * 1_000.0).round() / 1_000.0,
            shared_values: values.len(),
            shared_techniques: techniques.len(),
            reasons: named.map(|it| Mention::new(it.feature.kind(), &it.feature, it.objects)).collect(),
        });
    }
    let coverage = RelatedCoverage { terms: features, looked_up, common, cut: is_cut, indexing: is_indexing };
    let object = ObjectRow::of_view(context, shown).with_origin(reader, shown.handle(), shown.grant())?;
    Ok(RelatedObjects { object, related, total, coverage })
}

impl RelatedObject {
    /// What both have, such as `2 values and 1 technique`.
    pub fn in_common(&self) -> String {
        let counted = |(count, noun): (usize, &str)| match count {
            0 => None,
            1 => Some(format!("1 {noun}")),
            _ => Some(format!("{count} {noun}s")),
        };
        let counts = [(self.shared_values, "value"), (self.shared_techniques, "technique")];
        Vec::from_iter(counts.into_iter().filter_map(counted)).join(" and ")
    }
}

impl RelatedCoverage {
    /// What was looked up, in sentences.
    pub fn note(&self) -> String {
        let Self { terms, looked_up, common, cut, indexing } = *self;
        let mut note = format!("Looked up {looked_up} of its {terms} values and techniques");
        note += &match (indexing, cut) {
            (true, _) => "; the hub is still indexing its objects, so try again later.".to_owned(),
            (false, true) => format!("; the limit is {FEATURES_MAX}."),
            (false, false) if looked_up < terms => "; the others are benign.".to_owned(),
            (false, false) => ".".to_owned(),
        };
        if common > 0 {
            note += &format!(" Left out as too common, in more than {COMMON_ABOVE} objects: {common}.");
        }
        note
    }
}
