//! Collects the sightings of a profile's subject, and what reports say about it.

use std::collections::{BTreeMap, HashSet};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;

use super::response::SightingTally;
use super::subject::ProfileSubject;
use crate::resolve::shorten_comment;

#[derive(Default)]
pub(super) struct ProfileEvidence {
    /// Keyed by (from another hub, country), so that this hub sorts first.
    sightings: BTreeMap<(bool, Option<String>), SightingTally>,
    /// The first comment on the value in each object, by the object's UUID.
    pub(super) comments: BTreeMap<String, String>,
}

impl ProfileEvidence {
    /// Adds one object's sightings and, for a value, its comment.
    pub(super) fn add_object(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
        subject: &ProfileSubject,
        schema: &dyn Schema,
        object: &AuthorisedView,
    ) -> Result<(), StoreError> {
        let mut sightings = context.sightings.list_visible(reader, object.handle())?;

        // For a value, only the indicators that contain it count. For a tag or topic, the whole object does.
        if let ProfileSubject::Value { sought, .. } = subject {
            let matching =
                Vec::from_iter(indicators(schema, object.view()).filter(|indicator| has_value(indicator, sought)));
            let attributes = HashSet::<ObjectUuid>::from_iter(matching.iter().map(|indicator| indicator.uuid));
            sightings.retain(|visible| attributes.contains(&visible.reported.sighting.attribute));

            let comment = matching.iter().find_map(|indicator| indicator.comment.as_deref());
            self.comments.extend(comment.map(|text| (object.handle().object.uuid.hyphenated(), shorten_comment(text))));
        }

        for sighting in &sightings {
            self.add_sighting_to_tally(context, sighting);
        }
        Ok(())
    }

    fn add_sighting_to_tally(
        &mut self,
        context: &GatewayContext,
        VisibleSighting { reported, is_attributable }: &VisibleSighting,
    ) {
        let hub = match &reported.reporter {
            SightingReporter::Account { .. } => Some(context.hub.id()),
            SightingReporter::Hub { hub, is_passed_on, .. } => (*is_attributable && !is_passed_on).then_some(*hub),
        };
        let tally = self.get_or_insert_sighting_tally(context, hub);

        match reported.sighting.kind {
            SightingKind::Seen => tally.seen += 1,
            SightingKind::FalsePositive => tally.false_positives += 1,
            SightingKind::Expired => tally.expired += 1,
        }
        tally.last = tally.last.max(reported.sighting.seen.min(reported.stored).0);
    }

    /// Returns the tally for the sightings of `hub`, which is `None` for an unnamed reporter.
    fn get_or_insert_sighting_tally(&mut self, context: &GatewayContext, hub: Option<HubId>) -> &mut SightingTally {
        let country = hub.and_then(|hub| context.hub.membership().roster.hub(&hub).map(|hub| hub.country.to_string()));
        let this_hub = hub == Some(context.hub.id());
        let key = (!this_hub, country.clone());
        self.sightings.entry(key).or_insert_with(|| SightingTally { country, this_hub, ..SightingTally::default() })
    }

    pub(super) fn list_sighting_tallies(&self) -> Vec<SightingTally> {
        self.sightings.values().cloned().collect()
    }
}

/// Whether one of the indicator's values, or a part of one, is the `sought` value.
fn has_value(indicator: &Indicator, sought: &SearchValue) -> bool {
    let is_sought = |value: &Observable| sought.accepts(value) || value.parts().iter().any(|part| sought.accepts(part));
    indicator.observables.iter().any(is_sought)
}
