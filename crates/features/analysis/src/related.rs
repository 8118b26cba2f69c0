//! Lists the objects related to a given object, with reasons. [`Reader::find_related_with_names`] finds and ranks them.

use std::cell::OnceCell;

use cresset_api::output::pluralise_count;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{
    AuthorisedView, COMMON_ABOVE, Correlation, CorrelationHit, FEATURES_MAX, ObjectNames, Reader,
};
use cresset_interop::feature::ObjectFeature;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{AnalysisError, QueryError};
use crate::reference::{ReferenceStore, ReportSubjects};
use crate::row::{Mention, ObjectRow, TAG_KIND};

/// Maximum number of shared values, of names and of techniques that are listed per related object.
const REASONS_MAX: usize = 10;

/// An object, and the objects that share its values, actors, campaigns or malware.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RelatedObjects {
    /// The requested object.
    pub object: ObjectRow,
    /// The 20 highest-scoring related objects, best first.
    pub related: Vec<RelatedObject>,
    /// The total number of related objects.
    pub total: usize,
    /// How many of the object's values and names were looked up.
    pub coverage: RelatedCoverage,
}

/// A related object, with what it shares.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RelatedObject {
    /// The related object.
    pub object: ObjectRow,
    /// The similarity: 1 to 2 for shared indicators, 0.5 to 1 for a shared actor, campaign or malware, and up to 0.5 for
    /// vulnerabilities or file names. Larger and rarer overlaps score higher.
    pub score: f64,
    /// The number of shared values.
    pub shared_values: usize,
    /// The number of shared actors, campaigns and malware.
    #[serde(default)]
    pub shared_names: usize,
    /// The number of shared techniques. They only break ties.
    pub shared_techniques: usize,
    /// The ten rarest shared values, followed by up to ten names and ten techniques.
    pub reasons: Vec<Mention>,
}

/// Which of an object's values and names were looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RelatedCoverage {
    /// The number of values, actors, campaigns and malware in the object.
    pub terms: usize,
    /// How many were looked up. Benign values are skipped.
    pub looked_up: usize,
    /// How many were ignored because more than 50 objects contain them.
    pub common: usize,
    /// Whether any were skipped because of the limit of 1,000, or only the newest objects of a name were compared.
    pub cut: bool,
    /// Whether any were left out because the hub is still indexing its objects.
    pub indexing: bool,
}

/// Finds the objects related to `uuid`, or returns `None` if it is absent or hidden. Reads no TLP:RED. Blocks.
pub fn find_related(
    context: &GatewayContext,
    reader: &Reader<'_>,
    uuid: &str,
) -> Result<Option<RelatedObjects>, AnalysisError> {
    let id = ObjectUuid::parse_hyphenated(&uuid.trim().to_lowercase());
    let id = id.map_err(|_| QueryError::unexpected_value("uuid", uuid, "the UUID of an object"))?;
    let reader = reader.with_all_formats();
    let Some(opened) = reader.get(&id)? else { return Ok(None) };
    Ok(Some(find_objects_related_to_view(context, &reader, &opened)?))
}

/// Finds the objects that share values or names with an opened object. That object may be TLP:RED; the related ones
/// never are.
pub fn find_objects_related_to_view(
    context: &GatewayContext,
    reader: &Reader<'_>,
    opened: &AuthorisedView,
) -> Result<RelatedObjects, StoreError> {
    let row = ObjectRow::from_view(context, opened);
    let catalogue = ReferenceStore::new(context).load_catalogue()?;

    // The reader finds and ranks the objects, and calls back for what the catalogue knows about names.
    let subjects = OnceCell::new();
    let resolve =
        |names: &ObjectNames| subjects.get_or_init(|| ReportSubjects::new(&catalogue, names)).to_search_terms();
    let compare = |names: &ObjectNames, other: &ObjectNames, shared: &[&Topic]| {
        subjects.get_or_init(|| ReportSubjects::new(&catalogue, names)).classify_subject_match(other, shared)
    };
    let Correlation { hits, total, features, looked_up, common, is_cut, is_indexing } =
        reader.find_related_with_names(opened, &context.publisher.benign().get_or_rebuild_guard(), resolve, compare)?;

    let without_red = reader.with_all_formats().without_red_or_authorship();
    let mut related = Vec::new();
    for hit in &hits {
        let Some(row) = ObjectRow::load_for_visible_object(context, &without_red, &hit.object)? else { continue };
        let object = row.load_import_origin(&without_red, &hit.object.handle, &hit.object.grant)?;
        related.push(RelatedObject::from_hit(object, hit, subjects.get()));
    }
    let coverage = RelatedCoverage { terms: features, looked_up, common, cut: is_cut, indexing: is_indexing };
    let object = row.load_import_origin(reader, opened.handle(), opened.grant())?;
    Ok(RelatedObjects { object, related, total, coverage })
}

impl RelatedObject {
    /// Builds one entry of the list of related objects, which explains why `object` resembles the one being viewed.
    /// It counts the values (such as addresses), names (such as actors) and attack techniques that both have, and
    /// gives the first few of each as reasons.
    fn from_hit(object: ObjectRow, hit: &CorrelationHit, subjects: Option<&ReportSubjects<'_>>) -> Self {
        // Sort what the two objects have in common into three groups.
        let mut values = Vec::new();
        let mut names = Vec::new();
        let mut techniques = Vec::new();
        for shared in &hit.shared {
            match &shared.feature {
                ObjectFeature::Value(_) => values.push(shared),
                ObjectFeature::Topic(topic) if topic.kind == TopicKind::Technique => techniques.push(shared),
                _ => names.push(shared),
            }
        }

        // Each group has its own limit, so that many values cannot crowd out a name.
        let mut reasons = Vec::new();
        for group in [&values, &names, &techniques] {
            for shared in group.iter().take(REASONS_MAX) {
                let kind = match (&shared.feature, subjects) {
                    // A plain tag does not say what kind of thing it names.
                    (ObjectFeature::Topic(topic), Some(subjects)) if subjects.is_name_only_plain_tag(topic) => TAG_KIND,
                    (feature, _) => feature.kind(),
                };
                reasons.push(Mention::new(kind, &shared.feature, shared.objects));
            }
        }

        Self {
            object,

            score: (hit.score * 1_000.0).round() / 1_000.0,
            shared_values: values.len(),
            shared_names: names.len(),
            shared_techniques: techniques.len(),
            reasons,
        }
    }

    /// Describes what relates the objects, such as `2 values and 1 name`.
    pub fn describe_overlap(&self) -> String {
        let counts = [(self.shared_values, "value"), (self.shared_names, "name")];
        let shared = counts.into_iter().filter(|(count, _)| *count > 0);
        Vec::from_iter(shared.map(|(count, noun)| pluralise_count(count, noun))).join(" and ")
    }

    /// The reasons that relate the objects: all but the techniques.
    pub(crate) fn iter_non_technique_reasons(&self) -> impl Iterator<Item = &Mention> {
        self.reasons.iter().filter(|reason| reason.kind != TopicKind::Technique.name())
    }
}

impl RelatedCoverage {
    /// Describes the coverage for display.
    pub fn describe(&self) -> String {
        let Self { terms, looked_up, common, cut, indexing } = *self;
        let mut note = format!("Looked up {looked_up} of its {terms} values and names");
        note += &match (indexing, cut) {
            (true, _) => "; the hub is still indexing its objects, so try again later.".to_owned(),
            (false, true) => {
                format!("; the limit is {FEATURES_MAX} values, and the newest objects of the first names.")
            }
            (false, false) if looked_up < terms => "; the others are benign.".to_owned(),
            (false, false) => ".".to_owned(),
        };
        if common > 0 {
            note += &format!(" Ignored {common} that appear in more than {COMMON_ABOVE} objects.");
        }
        note
    }
}
