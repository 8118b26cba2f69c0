//! Reads the notes, opinions, relationships, proposals and sightings that a caller may see.
//!
//! Annotations by other organisations are stored
//! outside the event, and are shown only while their subject is visible.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use cresset_hub::access::{ALL_OBJECTS, ObjectHandle, Query, SearchTerm};
use cresset_hub::detection::{IndicatorAssessor, Use};
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_interop::misp::served::{
    ElementKind, EventName, Fields, Organisation, annotation_events, portable_uuid, text_field,
};
use cresset_interop::observable::spellings;
use cresset_interop::sightings::Sighting;
use cresset_misp_events::{Annotated, Annotation, IndexFeature, IndexSelection, ServedSighting, SightingReport};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;

use super::published::has_non_misp_format;
use super::{EventReader, EventView, ListingScope};
use crate::contributions::Result;
use crate::ids::{host_organisation, hub_uuid, member_organisation, parse_json_uuid};

/// Maximum depth of reply chains across annotation events.
const REPLY_DEPTH_MAX: usize = 16;

impl EventReader<'_> {
    /// Visits the annotations, across all events, whose kind and UUID satisfy `is_wanted`.
    pub(crate) fn for_each_annotation(
        &self,
        listing: ListingScope,
        is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
        visit: &mut dyn FnMut(Annotation) -> ControlFlow<()>,
    ) -> Result<()> {
        let kinds = ElementKind::ANALYST_DATA.into_iter().chain([ElementKind::Proposal]);
        self.for_each_selected_annotation(listing, &IndexSelection::with_kinds(kinds), is_wanted, visit)
    }

    /// Visits the annotations that satisfy `is_wanted`, searching only the events that match `selection`.
    fn for_each_selected_annotation(
        &self,
        listing: ListingScope,
        selection: &IndexSelection,
        is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
        visit: &mut dyn FnMut(Annotation) -> ControlFlow<()>,
    ) -> Result<()> {
        let is_wanted = |kind: ElementKind, uuid: &ObjectUuid| kind.is_annotation() && is_wanted(kind, uuid);
        let mut events = BTreeSet::new();
        let query = self.build_query(selection)?;

        // An annotation is stored in its event or in a separate annotation event, and each kind needs its own scan.
        for query in [query.clone(), Query { uuids: annotation_events(None), ..query }] {
            self.for_kind_of_event(query.uuids.start()).for_each_listed_event(listing, &query, &mut |listed| {
                if let Some(line) = listed.load_index_entry()?.filter(|line| line.has_element(&is_wanted)) {
                    events.insert(line.annotated_event().unwrap_or(*listed.uuid()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }

        // Read the annotations through their events, so that those on hidden elements stay hidden.
        for name in events.into_iter().map(EventName::Uuid) {
            let event = match listing {
                ListingScope::Published => self.open_published(name)?,
                _ => self.open_draft_or_published(name)?,
            };
            let Some(event) = event else { continue };
            for annotation in self.load_annotations(listing, &event)? {
                if is_wanted(annotation.own.kind, &annotation.own.uuid) && visit(annotation).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The first annotation with this UUID or id whose kind `is_kind` accepts.
    pub(crate) fn find_annotation(
        &self,
        is_kind: &dyn Fn(ElementKind) -> bool,
        name: EventName,
    ) -> Result<Option<Annotation>> {
        let is_wanted = |kind, uuid: &ObjectUuid| is_kind(kind) && name.is_of(uuid);
        let mut found = None;
        let mut keep = |annotation| {
            found = Some(annotation);
            ControlFlow::Break(())
        };

        match name {
            // A proposal's identity is derived from its content, and annotations have no registered ids.
            EventName::Uuid(_) if !is_kind(ElementKind::Proposal) => {
                let selection = IndexSelection::any_of([IndexFeature::Element(name)]);
                self.for_each_selected_annotation(ListingScope::AsAuthor, &selection, &is_wanted, &mut keep)?;
            }
            _ => self.for_each_annotation(ListingScope::AsAuthor, &is_wanted, &mut keep)?,
        }
        Ok(found)
    }

    /// All annotations of an event, each once.
    pub(crate) fn load_annotations(&self, listing: ListingScope, event: &EventView) -> Result<Vec<Annotation>> {
        let mut seen = HashSet::new();
        let own = event.readable_portions().flat_map(|portion| portion.annotations());
        let mut all: Vec<Annotation> = own.filter(|one| seen.insert(one.own.uuid)).collect();
        all.extend(self.load_external_annotations(listing, event)?);
        Ok(all)
    }

    /// Annotations stored outside the event. If the event has one with the same UUID, the owner's annotation wins.
    pub(crate) fn load_external_annotations(
        &self,
        listing: ListingScope,
        event: &EventView,
    ) -> Result<Vec<Annotation>> {
        let query = Query { uuids: annotation_events(Some(event.uuid())), ..Query::default() };
        let mut candidates = Vec::new();
        self.for_kind_of_event(query.uuids.start()).for_each_listed_event(listing, &query, &mut |listed| {
            let annotated_event = listed.load_index_entry()?.and_then(|line| line.annotated_event());
            if annotated_event == Some(*event.uuid())
                && let Some(holder) = listed.open()?
            {
                candidates.extend(holder.readable_portions().flat_map(|portion| portion.annotations()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(select_visible_annotations(candidates, event))
    }

    /// A detector that decides which indicators are fit for detection, based on everything visible to the account.
    pub(crate) fn create_indicator_assessor(
        &self,
        usage: Use,
        min_score: Option<u8>,
    ) -> Result<IndicatorAssessor<'_>, StoreError> {
        IndicatorAssessor::for_use(&self.objects, &self.events.sightings, usage, min_score)
    }

    /// The published version of an event, unless it is hidden.
    pub(crate) fn find_visible_handle(&self, event: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        let Some(handle) = self.current_handle(event)? else { return Ok(None) };
        Ok(self.objects.resolve_visibility(&handle)?.grant().map(|_| handle))
    }

    pub(crate) fn load_sightings(&self, event: &ObjectUuid) -> Result<Vec<ServedSighting>, StoreError> {
        let Some(handle) = self.current_handle(event)? else { return Ok(Vec::new()) };
        Ok(self.assign_sighting_ids_and_reporters(self.events.sightings.list_visible(&self.objects, &handle)?))
    }

    /// Like [`Self::load_sightings`], plus those that the account's organisation reported on attributes of its draft.
    pub(crate) fn load_sightings_with_draft(&self, event: &EventView) -> Result<Vec<ServedSighting>> {
        let mut served = self.load_sightings(event.uuid())?;
        if self.contributions().queue.find(event.uuid(), &self.account.organisation.uuid)?.is_none() {
            return Ok(served);
        }

        // Add only the organisation's own sightings. Others may refer to a hidden event with the same UUID.
        let known: HashSet<ObjectUuid> = served.iter().map(|served| served.sighting.uuid).collect();
        let mut own = self.events.sightings.list_own_organisation_sightings(self.objects.principal(), event.uuid())?;
        own.retain(|one| !known.contains(&one.sighting.uuid));
        if !own.is_empty() {
            let attributes = collect_attribute_uuids(event);
            own.retain(|one| attributes.contains(&one.sighting.attribute));
            served.extend(self.assign_sighting_ids_and_reporters(own.into_iter().map(Into::into).collect()));
        }
        Ok(served)
    }

    /// The events that have sightings, including hidden ones, each with the time of its newest. The last seen come first.
    pub(crate) fn list_sighted_events(&self) -> Result<Vec<(UnixSeconds, ObjectUuid)>> {
        let mut sighted = Vec::new();
        for event in self.events.sightings.list_sighted_objects()? {
            sighted.extend(self.events.sightings.find_last_seen(&event)?.map(|seen| (seen, event)));
        }
        sighted.sort_by_key(|(seen, _)| std::cmp::Reverse(*seen));
        Ok(sighted)
    }

    /// When the last visible sighting of an event arrived.
    pub(crate) fn find_last_sighting_arrival(&self, handle: &ObjectHandle) -> Result<Option<UnixSeconds>, StoreError> {
        Ok(self.events.sightings.list_visible(&self.objects, handle)?.iter().map(|one| one.reported.stored).max())
    }

    /// An event's sightings, anonymised for a shared server: no sources, and only hubs as reporters.
    pub(crate) fn load_anonymised_sightings(&self, event: &ObjectUuid) -> Result<Vec<ServedSighting>, StoreError> {
        if self.current_handle(event)?.as_ref().is_some_and(has_non_misp_format) {
            // A converted event's attributes have different UUIDs on servers.
            return Ok(Vec::new());
        }

        let host = host_organisation(&self.events.hub);
        let snapshot = self.events.hub.membership();
        let hubs: HashSet<ObjectUuid> = snapshot.roster.body().hubs.iter().map(|hub| hub_uuid(&hub.id)).collect();

        let mut seen = self.load_sightings(event)?;
        for sighting in &mut seen {
            sighting.source.clear();
            if !hubs.contains(&sighting.reporter.uuid) {
                sighting.reporter = host.clone();
            }
        }
        Ok(seen)
    }

    /// Changes when a visible sighting of an event is added; 0 if there is none.
    pub(super) fn compute_sightings_digest(&self, handle: &ObjectHandle) -> Result<u64, StoreError> {
        let number = |one: &VisibleSighting| {
            one.reported.sighting.uuid.0.last_chunk().map_or(0, |last| u64::from_be_bytes(*last))
        };
        Ok(self.events.sightings.list_visible(&self.objects, handle)?.iter().map(number).fold(0, |all, one| all ^ one))
    }

    /// A visible attribute by its UUID or numeric id.
    pub(crate) fn find_attribute(&self, name: EventName) -> Result<Option<AttributeRef>> {
        let found = self.locate_element(ListingScope::AsAuthor, ElementKind::Attribute, name)?;
        Ok(found.map(|found| AttributeRef { event: *found.event.uuid(), attribute: found.uuid }))
    }

    /// Visible attributes that have one of these values, alone or as half of a composite value.
    pub(crate) fn find_attributes_by_value(&self, values: &[String]) -> Result<Vec<AttributeRef>> {
        // A value may be stored in any of its spellings, so search for each.
        let mut matches = AttributesByValue::new();
        for spelling in values.iter().flat_map(|value| spellings("", value)) {
            matches.insert(spelling.to_lowercase(), BTreeSet::new());
        }

        let terms = Vec::from_iter(matches.keys().cloned().map(SearchTerm::Exact));
        let reader = self.with_element_filter(terms.clone());
        let query = Query { terms: vec![terms], ..Query::default() };

        reader.for_each_draft(&query, &mut |draft| {
            if let Some(event) = draft.open()? {
                add_matching_attributes(&event, &mut matches);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        reader.add_published_attributes(&mut matches)?;

        // A cancelled search is incomplete, and must not be acted on.
        if self.is_cancelled() {
            return Ok(Vec::new());
        }
        let distinct: BTreeSet<AttributeRef> = matches.into_values().flatten().collect();
        Ok(distinct.into_iter().collect())
    }

    /// Stops searching for a value once it has its attributes, because a popular one is in thousands of events.
    fn add_published_attributes(&self, matches: &mut AttributesByValue) -> Result<(), StoreError> {
        let mut first = Some(*ALL_OBJECTS.start());
        while let Some(start) = first.take() {
            let wanted = matches.iter().filter(|(_, attributes)| attributes.len() < ATTRIBUTES_MAX);
            let terms = Vec::from_iter(wanted.map(|(value, _)| SearchTerm::Exact(value.clone())));
            if terms.is_empty() {
                break;
            }

            let query = Query { terms: vec![terms], uuids: start..=*ALL_OBJECTS.end(), ..Query::default() };
            for handle in self.scan_current_versions(&query) {
                let handle = handle?;
                if self.load_content(&handle)?.is_some_and(|event| add_matching_attributes(&event, matches)) {
                    first = Some(handle.object.uuid);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Adds a sighting of each attribute; returns those that were added.
    pub(crate) fn record_sightings(
        &self,
        attributes: &[AttributeRef],
        report: &SightingReport,
    ) -> Result<Vec<ServedSighting>, StoreError> {
        let sighting = |&AttributeRef { event, attribute }: &AttributeRef| {
            let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
            (Sighting { uuid, event, attribute, seen: report.seen, kind: report.kind }, report.source.clone())
        };
        let added = self
            .events
            .sightings
            .store_reported(self.objects.principal(), attributes.iter().map(sighting).collect())?;
        Ok(self.assign_sighting_ids_and_reporters(added.into_iter().map(Into::into).collect()))
    }

    /// Adds sightings that a server passes on, if their attributes are visible in this event; returns how many are new.
    pub(crate) fn import_sightings(
        &self,
        event: &EventView,
        mut pushed: Vec<(Sighting, String)>,
        reporters: SightingReporterScope,
    ) -> Result<usize, StoreError> {
        if self.current_handle(event.uuid())?.as_ref().is_some_and(has_non_misp_format) {
            // A converted event's attribute UUIDs exist only on servers.
            return Ok(0);
        }

        resolve_sighted_attributes(event, &mut pushed);
        let added = match reporters {
            SightingReporterScope::Local => self.events.sightings.store_reported(self.objects.principal(), pushed)?,
            SightingReporterScope::Any => self.events.sightings.store_relayed(self.objects.principal(), pushed)?,
        };
        self.events.ids.register(&added.iter().map(|reported| reported.sighting.uuid).collect::<Vec<_>>());
        Ok(added.len())
    }

    /// Removes a sighting that the account's organisation reported; returns whether there was one.
    pub(crate) fn remove_sighting(&self, name: EventName) -> Result<bool, StoreError> {
        let EventName::Uuid(uuid) = self.events.ids.resolve(name)? else { return Ok(false) };
        self.events.sightings.remove_first_removable_sighting(self.objects.principal(), &uuid, |other| *other == uuid)
    }

    /// Assigns ids and reporters to sightings. An undisclosed reporter is replaced by this hub.
    fn assign_sighting_ids_and_reporters(&self, visible: Vec<VisibleSighting>) -> Vec<ServedSighting> {
        self.events.ids.register(&visible.iter().map(|one| one.reported.sighting.uuid).collect::<Vec<_>>());
        let host = host_organisation(&self.events.hub);
        let mut names = HashMap::new();

        let mut served = Vec::with_capacity(visible.len());
        for VisibleSighting { reported, is_attributable } in visible {
            let disclosed = self.identify_reporter(reported.reporter, is_attributable, &mut names);
            let (reporter, source) = disclosed.unwrap_or_else(|| (host.clone(), String::new()));
            served.push(ServedSighting { sighting: reported.sighting, source, reporter });
        }
        served
    }

    /// Returns a sighting's organisation and source, if the account may know them. `names` caches the look-ups.
    fn identify_reporter(
        &self,
        reporter: SightingReporter,
        is_attributable: bool,
        names: &mut HashMap<ObjectUuid, Option<String>>,
    ) -> Option<(Organisation, String)> {
        match reporter {
            SightingReporter::Hub { hub, is_passed_on: false, .. } if is_attributable => {
                Some((member_organisation(&self.events.hub, &hub)?, String::new()))
            }
            SightingReporter::Hub { .. } => None,
            SightingReporter::Account { organisation: uuid, source, .. } => {
                let name = names.entry(uuid).or_insert_with(|| self.find_disclosable_reporter_name(&uuid)).clone()?;
                Some((Organisation { uuid, name }, source))
            }
        }
    }

    /// A constituent sees only its own name as reporter. The hub's own organisation sees all names.
    fn find_disclosable_reporter_name(&self, organisation: &ObjectUuid) -> Option<String> {
        if self.account.organisation.uuid == *organisation {
            return Some(self.account.organisation.name.clone());
        }
        if !self.account.kind.is_own() {
            return None;
        }

        let accounts = self.events.accounts.snapshot();
        let known = accounts.organisation_accounts(*organisation).next();
        known.map(|account| account.organisation.name.clone())
    }
}

/// Keeps the annotations whose subject is visible in `event`, and the replies to them.
fn select_visible_annotations(mut candidates: Vec<Annotation>, event: &EventView) -> Vec<Annotation> {
    if candidates.is_empty() {
        return candidates;
    }

    let mut visible = HashSet::new();
    for portion in event.readable_portions() {
        visible.extend(portion.elements(&|_, _| true).iter().filter_map(|element| element.identity()));
    }

    // An annotation is shown only if its subject is. Each pass makes one more level of replies visible.
    let mut annotations = Vec::new();
    for _ in 0..REPLY_DEPTH_MAX {
        let (ready, rest): (Vec<Annotation>, _) =
            candidates.into_iter().partition(|annotation| visible.contains(&annotation.subject));
        annotations.extend(ready.into_iter().filter(|annotation| visible.insert(annotation.own.uuid)));
        candidates = rest;
    }
    annotations
}

/// Maximum attributes sighted per reported value.
const ATTRIBUTES_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttributeRef {
    pub(crate) event: ObjectUuid,
    pub(crate) attribute: ObjectUuid,
}

/// Whose sightings a MISP server submits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SightingReporterScope {
    /// Only sightings of the server's local organisations, which count as the account's own.
    Local,
    /// Also sightings relayed from other servers. Relayed false positives do not remove indicators from detection.
    Any,
}

/// Points sightings at the stored UUIDs of their attributes, which servers may know by mapped ones. Drops the rest.
fn resolve_sighted_attributes(event: &EventView, sightings: &mut Vec<(Sighting, String)>) {
    let stored: HashMap<_, _> =
        collect_attribute_uuids(event).into_iter().map(|uuid| (portable_uuid(&uuid), uuid)).collect();
    sightings.retain_mut(|(sighting, _)| {
        let Some(uuid) = stored.get(&portable_uuid(&sighting.attribute)) else { return false };
        sighting.attribute = *uuid;
        true
    });
}

/// The attributes found for each searched value, which is in lower case.
type AttributesByValue = HashMap<String, BTreeSet<AttributeRef>>;

/// Adds each attribute of `event` to the searched values that it has, up to [`ATTRIBUTES_MAX`] for each value. Returns
/// whether a value has reached that.
fn add_matching_attributes(event: &EventView, matches: &mut AttributesByValue) -> bool {
    let mut has_filled_value = false;
    for portion in event.readable_portions() {
        for (_, fields) in portion.attributes() {
            for spelling in spellings(text_field(fields, "type"), text_field(fields, "value")) {
                if let Some(attributes) = matches.get_mut(&spelling.to_lowercase())
                    && attributes.len() < ATTRIBUTES_MAX
                    && let Some(attribute) = parse_json_uuid(fields.get("uuid"))
                {
                    attributes.insert(AttributeRef { event: *portion.uuid(), attribute });
                    has_filled_value |= attributes.len() == ATTRIBUTES_MAX;
                }
            }
        }
    }
    has_filled_value
}

fn collect_attribute_uuids(event: &EventView) -> BTreeSet<ObjectUuid> {
    let uuid = |(_, attribute): (Option<&Fields>, &Fields)| parse_json_uuid(attribute.get("uuid"));
    event.readable_portions().flat_map(|portion| Vec::from_iter(portion.attributes().filter_map(uuid))).collect()
}
