//! Finds the actors, malware, campaigns and techniques that a name can mean.

use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, Reader, SearchTerm, TimelineQuery};
use cresset_interop::topic::{Topic, TopicKind};
use cresset_provenance::StoreError;

use crate::reference::ReferenceStore;

/// The topic kinds for which a name is tried as a topic name.
const NAMED: [TopicKind; 4] = [TopicKind::Campaign, TopicKind::Actor, TopicKind::Malware, TopicKind::Technique];

/// Whether some visible object has one of the terms.
fn has_matching_object(reader: &Reader<'_>, terms: Vec<SearchTerm>) -> Result<bool, StoreError> {
    let timeline =
        TimelineQuery { query: Query { terms: vec![terms], ..Query::default() }, ..TimelineQuery::default() };
    let mut is_found = false;
    reader.visit_timeline(&timeline, 1, |_, _| {
        is_found = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(is_found)
}

/// Finds the topics with this name in the catalogues or, if they have none, in the visible objects.
pub(crate) fn find_named_topics(
    context: &GatewayContext,
    reader: &Reader<'_>,
    name: &str,
) -> Result<Vec<Topic>, StoreError> {
    let catalogue = ReferenceStore::new(context).load_catalogue()?;
    let mut topics =
        Vec::from_iter(catalogue.find_entities_by_name(name).into_iter().map(|entity| entity.topic.clone()));
    if !topics.is_empty() {
        return Ok(topics);
    }

    for topic in NAMED.into_iter().filter_map(|kind| Topic::new(kind, name)) {
        // A search for an actor also tries titles, and so would call any word of a title an actor.
        if has_matching_object(reader, catalogue.build_explicit_topic_terms(&topic))? {
            topics.push(catalogue.canonical_topic(&topic));
        }
    }
    Ok(topics)
}
