//! MISP's `RelatedEvent`, from the hub's correlation.

use cresset_hub::access::AuthorisedView;
use cresset_interop::misp::server::ServedEvent;
use cresset_provenance::StoreError;
use serde_json::{Map, Value, json};

use super::{EventReader, EventView};

/// Larger events are served in portions, without `RelatedEvent`, so they are not correlated.
const UNITS_MAX: usize = 10_000;
/// The fields that MISP includes for a related event.
const FIELDS: [&str; 13] = [
    "id",
    "date",
    "threat_level_id",
    "info",
    "published",
    "uuid",
    "analysis",
    "timestamp",
    "distribution",
    "org_id",
    "orgc_id",
    "Org",
    "Orgc",
];

/// The members of an event's `RelatedEvent`, best first.
#[derive(Default)]
pub(crate) struct RelatedEvents(Vec<Value>);

impl EventReader<'_> {
    /// A copy of this reader that, if `adds_related`, fills in `RelatedEvent` while opening a published event.
    pub(crate) fn with_related_events(&self, adds_related: bool) -> Self {
        Self { adds_related, ..self.clone() }
    }

    /// Finds the events related to an already rendered event's published version. Large events, written in portions, get none.
    pub(crate) fn find_related(&self, event: &EventView) -> Result<RelatedEvents, StoreError> {
        let reader = self.with_other_formats();
        let handle = if matches!(event, EventView::Small(_)) { reader.current_handle(event.uuid())? } else { None };
        // Exclude TLP:RED, so that reopening the event does not add a second access log entry.
        let shown = handle.map_or(Ok(None), |handle| reader.objects.without_red_or_authorship().open(&handle))?;
        shown.map_or_else(|| Ok(RelatedEvents::default()), |shown| self.find_related_to_view(&shown))
    }

    pub(super) fn find_related_to_view(&self, shown: &AuthorisedView) -> Result<RelatedEvents, StoreError> {
        let mut related = RelatedEvents::default();
        if shown.view().units().len() > UNITS_MAX {
            return Ok(related);
        }

        // Authorship of this event must not grant extra access to related events.
        let objects = self.objects.with_all_formats().without_red_or_authorship();
        let reader = Self { objects, adds_related: false, ..self.clone() };

        // As in MISP, only values correlate.
        for hit in reader.objects.find_related(shown, &self.events.benign.get_or_rebuild_guard())?.hits {
            let handle = &hit.object.handle;
            let line =
                if reader.handles_kind_of_event(&handle.object.uuid) { reader.load_index_entry(handle)? } else { None };
            let Some(line) = line else { continue };
            let fields = FIELDS.iter().filter_map(|key| Some(((*key).to_owned(), line.fields().get(*key)?.clone())));
            related.0.push(json!({ "Event": Map::from_iter(fields) }));
        }
        Ok(related)
    }
}

impl RelatedEvents {
    /// Appends these events to any that the author's server listed in `RelatedEvent`.
    pub(crate) fn move_into_event(&mut self, event: &mut ServedEvent) {
        if self.0.is_empty() {
            return;
        }
        let Value::Array(listed) = event.fields_mut().entry("RelatedEvent").or_insert_with(|| json!([])) else {
            return;
        };
        for related in std::mem::take(&mut self.0) {
            if !listed.iter().any(|known| known.pointer("/Event/uuid") == related.pointer("/Event/uuid")) {
                listed.push(related);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cresset_gateway::accounts::AccountKind;
    use cresset_gateway::fixture::TestGateway;
    use cresset_interop::misp::MISP_MEDIA_TYPE;

    use super::*;
    use crate::MispGateway;
    use crate::contributions::Contributions;

    fn uuid(number: u8) -> String {
        format!("0b1c2d3e-0000-4000-8000-{number:012}")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_view_has_related_events_and_a_search_only_on_request() {
        let mut hub = TestGateway::start().await;
        let context = hub.context.clone();
        let queue = context.storage.contribution_queue();
        let contributions = Arc::new(Contributions::new(context.hub.clone(), context.publisher.clone(), queue));
        let gateway = MispGateway::open(&context, contributions, hub.directory(), None, Vec::new()).unwrap();
        hub.mount(Arc::new(gateway));
        let key = hub.account(AccountKind::Constituent, &[]);
        for (number, label) in [(1, "tlp:green"), (2, "tlp:green"), (3, "tlp:amber+strict")] {
            let event = json!({ "Event": {
                "uuid": uuid(number), "timestamp": "1790000000", "info": format!("Wave {number}"), "Tag": [{ "name": label }],
                "Attribute": [{ "type": "domain", "category": "Network activity", "value": "lure.example" }],
            }});
            hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
        }
        let view = format!("/events/view/{}", uuid(1));
        let search = format!("/events/restSearch/uuid:{}", uuid(1));
        for (target, expected) in [
            (view.clone(), &["Wave 2"][..]),
            (format!("{view}/includeEventCorrelations:0"), &[]),
            (format!("{view}/excludeLocalTags:1"), &[]),
            (search.clone(), &[]),
            (format!("{search}/includeEventCorrelations:1"), &["Wave 2"]),
        ] {
            let answer = hub.get(&key, &target).await.json();
            let related = &answer.pointer("/response/0").unwrap_or(&answer)["Event"]["RelatedEvent"];
            let related = related.as_array().unwrap_or_else(|| panic!("{target}: {answer}"));
            let titles = Vec::from_iter(related.iter().map(|it| it["Event"]["info"].as_str().unwrap()));
            assert_eq!(titles, expected, "{target}");
            assert!(related.iter().all(|it| it["Event"]["id"].is_string() && it["Event"]["Orgc"].is_object()));
        }
    }
}
