//! The search criteria of MISP's `restSearch` and `index` endpoints.

mod attributes;
mod order;
mod parameters;
mod selection;
mod sightings;
mod words;

use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use super::fields::uuid_of;
use super::terms::{CriteriaError, FilterTerms, MatchMode};
use super::{
    Fields, IndexEntry, ServedEvent, is_true, legacy_number_of, members, members_mut, retain, tag_names, text,
};
use attributes::AttributeCriteria;
use parameters::{FlagFilter, TimeFilter, UNSUPPORTED, accept, is_on, terms};

pub use order::{ResultOrder, SortKey};
pub use parameters::{Page, RestSearchScope, refuse_unknown};
pub use selection::{IndexFeature, IndexSelection};
pub use sightings::SightingCriteria;

/// The filters, order and page of a search.
#[derive(Clone, Debug)]
pub struct SearchCriteria {
    event: EventCriteria,
    attribute: AttributeCriteria,
    /// Leave out attributes and objects.
    pub metadata: bool,
    /// The page of results to return.
    pub page: Page,
    /// `None` leaves the results in the order of their events' UUIDs.
    pub order: Option<ResultOrder>,
}

#[derive(Clone, Debug)]
struct EventCriteria {
    id: Option<FilterTerms>,
    uuid: Option<FilterTerms>,
    extends: Option<FilterTerms>,
    organisation: Option<FilterTerms>,
    /// Matches the event's own tags.
    tags: Option<FilterTerms>,
    /// Matches the combined tags of the event and its attributes.
    all_tags: Option<FilterTerms>,
    /// An event with one of these tags is excluded. An attribute with one is removed from its event.
    excluded_tags: Option<FilterTerms>,
    title: Option<FilterTerms>,
    threat_level: Option<FilterTerms>,
    analysis: Option<FilterTerms>,
    distribution: Option<FilterTerms>,
    published: Option<FlagFilter>,
    timestamp: TimeFilter,
    publish_timestamp: TimeFilter,
    date: TimeFilter,
}

/// Index parameters that are not filters. A MISP server sends the last two with its pull rules, and applies them itself.
const INDEX_OPTIONS: [&str; 6] = ["minimal", "sort", "direction", "desc", "type_attribute", "type_object"];

impl SearchCriteria {
    /// Reads the filters of `restSearch`. Spans such as `7d` are relative to `now`. See [`refuse_unknown`] for other parameters.
    ///
    /// # Errors
    /// A filter is invalid or unsupported.
    pub fn read(asked: &Fields, scope: RestSearchScope, now: u64) -> Result<Self, CriteriaError> {
        let mut criteria = Self::read_with(asked, scope, MatchMode::Observable, now)?;
        if let Some((demanding, excluding)) = criteria.event.all_tags.take().map(FilterTerms::split) {
            (criteria.event.all_tags, criteria.event.excluded_tags) = (Some(demanding), excluding);
        }
        Ok(criteria)
    }

    /// Reads the parameters of `events/index`, where values also match by substring, and an excluded tag on any attribute excludes
    /// its event.
    ///
    /// # Errors
    /// A parameter is invalid or unknown.
    pub fn read_index(asked: &Fields, now: u64) -> Result<Self, CriteriaError> {
        let asked = parameters::of_index(asked);
        let criteria = Self::read_with(&asked, RestSearchScope::Events, MatchMode::ObservableOrPart, now)?;
        refuse_unknown(&asked, &INDEX_OPTIONS).map(|()| criteria)
    }

    fn read_with(asked: &Fields, scope: RestSearchScope, values: MatchMode, now: u64) -> Result<Self, CriteriaError> {
        if let Some(field) = UNSUPPORTED.into_iter().find(|field| asked.get(*field).is_some_and(is_on)) {
            return Err(CriteriaError::Unsupported(field));
        }
        let whole = |names: &[&str]| terms(asked, names, MatchMode::Whole);
        let span = |names: &[&str]| TimeFilter::read(asked, names, now);
        let of_events = scope == RestSearchScope::Events;
        let mut attribute = AttributeCriteria::read(asked, scope, values, now)?;
        let event = EventCriteria {
            id: whole(&["eventid", "event_id"])?,
            uuid: whole(&["event_uuid"])?,
            extends: whole(&["eventsExtendingUuid"])?,
            organisation: whole(&["org", "orgc_id"])?,
            tags: whole(&["event_tags"])?,
            all_tags: attribute.tags.take_if(|_| of_events),
            excluded_tags: None,
            title: terms(asked, &["eventinfo"], MatchMode::Part)?,
            threat_level: whole(&["threatlevel", "threat_level_id"])?,
            analysis: whole(&["analysis"])?,
            distribution: whole(&["distribution"])?,
            published: FlagFilter::read(asked, "published")?,
            timestamp: span(if of_events { &["event_timestamp", "timestamp"] } else { &["event_timestamp"] })?,
            publish_timestamp: span(&["publish_timestamp", "last"])?,
            date: span(&["from", "datefrom", "date"])?.and(span(&["to", "dateuntil"])?.ending()).in_days(),
        };
        let metadata = is_true(asked.get("metadata"));
        let page = parameters::page(asked)?;
        Ok(Self { event, attribute, metadata, page, order: ResultOrder::read(asked, scope)? })
    }

    /// Applies the defaults for block lists and rule sets: only `to_ids` attributes of published events.
    #[must_use]
    pub fn for_detection(mut self) -> Self {
        self.attribute.to_ids.get_or_insert(FlagFilter::On);
        self.event.published.get_or_insert(FlagFilter::On);
        self
    }

    /// Whether the search can match attributes that are marked for detection and not deleted.
    pub fn admits_indicators(&self) -> bool {
        self.attribute.to_ids.is_none_or(|flag| flag.accepts(true)) && self.attribute.deleted.accepts(false)
    }

    /// Whether only attributes that are marked for detection are asked for.
    pub fn asks_for_indicators(&self) -> bool {
        self.attribute.to_ids.is_some_and(|flag| !flag.accepts(false))
    }

    /// Whether only published events are asked for.
    pub fn asks_for_published(&self) -> bool {
        self.event.published.is_some_and(|flag| !flag.accepts(false))
    }

    /// Whether an event may match, judging only by its index entry.
    pub fn may_hold(&self, entry: &IndexEntry) -> bool {
        let fields = entry.fields();
        let event = &self.event;
        let text = |key: &str| text(fields, key);
        let is_named = |terms: &Option<FilterTerms>, element: Option<&Fields>| {
            terms.as_ref().is_none_or(|terms| {
                let legacy_id = element.and_then(uuid_of).map(|uuid| legacy_number_of(&uuid).to_string());
                let names = ["id", "uuid", "name"].into_iter().filter_map(|key| element?.get(key)?.as_str());
                terms.accept(names.chain(legacy_id.as_deref()))
            })
        };
        let has_tags =
            |terms: &Option<FilterTerms>| terms.as_ref().is_none_or(|terms| terms.accept_tags(tag_names(fields)));
        let attribute_tags = entry.attribute_tags().keys().map(|(name, _)| name.as_str());
        is_named(&event.id, Some(fields))
            && is_named(&event.organisation, fields.get("Orgc").and_then(Value::as_object))
            && accept(&event.uuid, [text("uuid")])
            && accept(&event.extends, [text("extends_uuid")])
            && has_tags(&event.tags)
            && has_tags(&event.excluded_tags)
            && event.all_tags.as_ref().is_none_or(|terms| terms.accept_tags(tag_names(fields).chain(attribute_tags)))
            && accept(&event.title, [text("info")])
            && accept(&event.threat_level, [text("threat_level_id")])
            && accept(&event.analysis, [text("analysis")])
            && accept(&event.distribution, [text("distribution")])
            && event.published.is_none_or(|flag| flag.accepts(is_true(fields.get("published"))))
            && event.timestamp.holds_field(fields, "timestamp")
            && event.publish_timestamp.holds_field(fields, "publish_timestamp")
            && event.date.holds_field(fields, "date")
    }

    /// Whether evaluating the search requires the event's content.
    pub fn asks_for_content(&self) -> bool {
        self.attribute.needs_attribute() || self.attribute.uuid.is_some() || self.attribute.anywhere.is_some()
    }

    /// Whether the event itself or any of its attributes matches.
    pub fn accept_event(&self, event: &ServedEvent) -> bool {
        let fields = event.fields();
        let texts = || tag_names(fields).chain([text(fields, "info")]);
        let is_itself = !self.attribute.needs_attribute()
            && accept(&self.attribute.uuid, [text(fields, "uuid")])
            && self.attribute.anywhere.as_ref().is_none_or(|terms| terms.accept(texts()));
        is_itself || event.attributes().any(|(object, attribute)| self.accept_attribute(event, object, attribute))
    }

    /// Whether an attribute matches.
    pub fn accept_attribute(&self, event: &ServedEvent, object: Option<&Fields>, attribute: &Fields) -> bool {
        self.attribute.accept(event.fields(), object, attribute) && self.has_no_excluded_tag(attribute)
    }

    /// Whether attributes are selected by nothing but `uuid`, `type`, `to_ids` and `deleted`, and are not sorted.
    pub fn is_plain(&self) -> bool {
        self.attribute.is_plain() && self.event.excluded_tags.is_none() && !self.metadata && self.order.is_none()
    }

    /// Whether the search is [plain](Self::is_plain), and `uuid` does not single out attributes of this event.
    pub fn is_plain_for(&self, event: &ObjectUuid) -> bool {
        self.is_plain() && self.attribute.selects_all_of(&event.hyphenated())
    }

    /// Whether an attribute matches a [plain](Self::is_plain_for) search.
    pub(crate) fn accept_plain(&self, type_name: &str, to_ids: bool, is_deleted: bool) -> bool {
        let filter = &self.attribute;
        filter.deleted.accepts(is_deleted)
            && filter.to_ids.is_none_or(|flag| flag.accepts(to_ids))
            && accept(&filter.type_name, [type_name])
    }

    /// Whether an element passes the `deleted` filter.
    pub fn accept_deleted(&self, element: &Fields) -> bool {
        self.attribute.deleted.accepts(is_true(element.get("deleted")))
    }

    /// Whether an attribute passes the type and category filters.
    pub fn accept_type(&self, attribute: &Fields) -> bool {
        self.attribute.accept_type(attribute)
    }

    /// Whether an attribute is kept in a matching event or object. As in MISP, `deleted`, `to_ids` and excluded tags remove
    /// attributes, while other filters only select results.
    pub fn keeps(&self, attribute: &Fields) -> bool {
        self.attribute.keeps(attribute) && self.has_no_excluded_tag(attribute)
    }

    /// Removes the elements that the search does not [keep](Self::keeps) from an event.
    pub fn narrow(&self, event: &mut ServedEvent) {
        let fields = event.fields_mut();
        retain(fields, "Attribute", &|attribute| self.keeps(attribute));
        members_mut(fields, "Object")
            .for_each(|object| retain(object, "Attribute", &|attribute| self.keeps(attribute)));
        retain(fields, "Object", &|object| {
            self.accept_deleted(object) || members(object, "Attribute").next().is_some()
        });
        retain(fields, "EventReport", &|report| self.accept_deleted(report));
    }

    fn has_no_excluded_tag(&self, attribute: &Fields) -> bool {
        self.event.excluded_tags.as_ref().is_none_or(|terms| terms.accept_tags(tag_names(attribute)))
    }
}

/// A search for tags by name.
#[derive(Clone, Debug)]
pub struct TagCriteria(FilterTerms);

impl TagCriteria {
    /// Reads `tagname`, in which `%` is a wildcard.
    ///
    /// # Errors
    /// Fails if there is no tag name, or too many.
    pub fn read(asked: &Fields) -> Result<Self, CriteriaError> {
        terms(asked, &["tagname", "tag", "name"], MatchMode::Whole)?.map(Self).ok_or(CriteriaError::NoName)
    }

    /// Whether a tag name matches.
    pub fn accept(&self, name: &str) -> bool {
        self.0.accept([name].into_iter())
    }
}
