//! Finds the objects that have a name in their own words, as opposed to a description that they copy.

use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, Reader, SearchTerm, TimelineQuery, VisibleObject};
use cresset_interop::background::is_background;
use cresset_interop::passage::{PassageKind, passages};
use cresset_interop::topic::Topic;
use cresset_interop::words::{NormalisedWords, Phrase};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;

use crate::row::ObjectRow;

const LISTED_MAX: usize = 20;
/// Maximum number of visible objects that are examined.
const EXAMINED_MAX: usize = 50;

/// Lists the newest objects that mention a topic, such as a threat actor, by name in a title or text. `reports` are
/// the objects already known to be about the topic, and are left out. This shows an analyst passing references that
/// nobody has tagged.
pub(super) fn find_mentions(
    context: &GatewayContext,
    reader: &Reader<'_>,
    topic: &Topic,
    reports: &[VisibleObject],
) -> Result<Vec<ObjectRow>, StoreError> {
    let Some(phrase) = Phrase::of(&topic.name) else { return Ok(Vec::new()) };
    let timeline = build_mention_query(topic, &phrase, reports);

    let mut rows = Vec::new();
    let mut examined = 0;

    // Go through the candidates from the word index, and skip any that comes without its content.
    reader.visit_timeline(&timeline, LISTED_MAX, |_, object| {
        let Some(object) = object else { return Ok(ControlFlow::Continue(())) };

        // The index also matches descriptions that were copied from a catalogue, which do not count.
        let schema = context.access.formats().schema(&object.view().share().media_type);
        if object.view().units().iter().any(|unit| has_phrase_outside_copied_description(schema, &unit, &phrase)) {
            rows.push(ObjectRow::from_view(context, &object).load_import_origin(
                reader,
                object.handle(),
                object.grant(),
            )?);
        }

        // Stop when the list is full. Rejected candidates cost time too, so the number examined is also limited.
        examined += 1;
        let is_done = rows.len() == LISTED_MAX || examined == EXAMINED_MAX;
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(rows)
}

/// Builds the query for the objects that have `phrase`, other than `reports`.
fn build_mention_query(topic: &Topic, phrase: &Phrase, reports: &[VisibleObject]) -> TimelineQuery {
    // The topic term finds nothing beyond the skipped reports, but it makes the reader leave out published catalogues.
    let terms = vec![vec![SearchTerm::Words(phrase.clone()), SearchTerm::Topic(topic.clone())]];
    let skip = reports.iter().map(|report| report.handle.timeline_position()).collect();
    TimelineQuery { query: Query { terms, ..Query::default() }, skip, ..TimelineQuery::default() }
}

pub(super) fn has_phrase_outside_copied_description(schema: &dyn Schema, unit: &Unit, phrase: &Phrase) -> bool {
    passages(schema, unit).iter().any(|passage| {
        NormalisedWords::of(&passage.text).contain(phrase)
            && (passage.place != PassageKind::Description || !is_background(unit))
    })
}
