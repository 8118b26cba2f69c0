//! The search criteria of MISP's `restSearch` and `index` endpoints.
//!
//! Of an attribute or event that has ended, only the identity and the time are known. Other filters let it pass, because they
//! may have matched it before.

mod order;
mod parameters;
mod selection;
mod sightings;

use cresset_interop::misp::served::{
    Fields, ORIGINAL, ServedEvent, is_true, members, members_mut, retain_members, tag_names, text_field,
};
use cresset_interop::observable::{spellings, split_composite};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::Value;

use crate::index::IndexEntry;
use crate::terms::{CriteriaError, FilterTerms, MatchMode};
use parameters::{FlagFilter, TimeFilter, UNSUPPORTED, is_parameter_enabled, passes_filter, read_terms};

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

impl EventCriteria {
    fn matches_identity(&self, event: &Fields) -> bool {
        matches_id_uuid_or_name(&self.id, Some(event))
            && matches_id_uuid_or_name(&self.organisation, event.get("Orgc").and_then(Value::as_object))
            && passes_filter(&self.uuid, [text_field(event, "uuid")])
            && passes_filter(&self.extends, [text_field(event, "extends_uuid")])
    }

    fn matches_tags(&self, entry: &IndexEntry) -> bool {
        let event = entry.fields();
        let attribute_tags = entry.attribute_tags().keys().map(|(name, _)| name.as_str());
        self.tags.as_ref().is_none_or(|filter| filter.matches_tags(tag_names(event)))
            && self.excluded_tags.as_ref().is_none_or(|filter| filter.matches_tags(tag_names(event)))
            && self.all_tags.as_ref().is_none_or(|filter| filter.matches_tags(tag_names(event).chain(attribute_tags)))
    }

    fn matches_properties(&self, event: &Fields) -> bool {
        passes_filter(&self.title, [text_field(event, "info")])
            && passes_filter(&self.threat_level, [text_field(event, "threat_level_id")])
            && passes_filter(&self.analysis, [text_field(event, "analysis")])
            && passes_filter(&self.distribution, [text_field(event, "distribution")])
            && self.published.is_none_or(|flag| flag.accepts(is_true(event.get("published"))))
            && self.timestamp.matches_field(event, "timestamp")
            && self.publish_timestamp.matches_field(event, "publish_timestamp")
            && self.date.matches_field(event, "date")
    }
}

/// Whether an event or organisation passes `filter` by its ID, UUID or name.
fn matches_id_uuid_or_name(filter: &Option<FilterTerms>, element: Option<&Fields>) -> bool {
    let Some(filter) = filter else { return true };
    let names = ["id", "uuid", "name"].into_iter().filter_map(|key| element?.get(key)?.as_str());
    filter.matches_values(names)
}

/// Index parameters that are not filters. A MISP server sends the last two with its pull rules, and applies them itself.
const INDEX_OPTIONS: [&str; 6] = ["minimal", "sort", "direction", "desc", "type_attribute", "type_object"];

impl SearchCriteria {
    /// Reads the filters of `restSearch`. Spans such as `7d` are relative to `now`. See [`refuse_unknown`] for other parameters.
    ///
    /// # Errors
    /// A filter is invalid or unsupported.
    pub fn read(query: &Fields, scope: RestSearchScope, now: u64) -> Result<Self, CriteriaError> {
        let mut criteria = Self::read_with_match_mode(query, scope, MatchMode::Observable, now)?;
        if let Some((required, excluded)) = criteria.event.all_tags.take().map(FilterTerms::split_exclusions) {
            criteria.event.all_tags = Some(required);
            criteria.event.excluded_tags = excluded;
        }
        Ok(criteria)
    }

    /// Reads the parameters of `events/index`, where values also match by substring, and an excluded tag on any attribute excludes
    /// its event.
    ///
    /// # Errors
    /// A parameter is invalid or unknown.
    pub fn read_index(query: &Fields, now: u64) -> Result<Self, CriteriaError> {
        let query = parameters::convert_index_to_search_parameters(query);
        let criteria = Self::read_with_match_mode(&query, RestSearchScope::Events, MatchMode::ObservableOrPart, now)?;
        refuse_unknown(&query, &INDEX_OPTIONS).map(|()| criteria)
    }

    /// Reads the filters, page and order of a search. `value_mode` says how attribute values are compared.
    fn read_with_match_mode(
        query: &Fields,
        scope: RestSearchScope,
        value_mode: MatchMode,
        now: u64,
    ) -> Result<Self, CriteriaError> {
        // Ignoring a filter would return too many results, so refuse it.
        if let Some(field) = UNSUPPORTED.into_iter().find(|field| query.get(*field).is_some_and(is_parameter_enabled)) {
            return Err(CriteriaError::Unsupported(field));
        }

        // In an event search, `tags` refers to the event. Otherwise it refers to the attribute or object.
        let mut attribute = AttributeCriteria::read(query, scope, value_mode, now)?;
        let mut event = Self::read_event_filters(query, scope, now)?;
        if scope == RestSearchScope::Events {
            event.all_tags = attribute.tags.take();
        }

        let metadata = is_true(query.get("metadata"));
        let page = parameters::parse_pagination(query)?;
        Ok(Self { event, attribute, metadata, page, order: ResultOrder::read(query, scope)? })
    }

    /// Reads those parameters of a MISP search that filter on an event's own fields, such as its title or date.
    /// `scope` says what the search returns, for example events or attributes. Relative times such as `7d` are
    /// counted back from `now`.
    fn read_event_filters(query: &Fields, scope: RestSearchScope, now: u64) -> Result<EventCriteria, CriteriaError> {
        // Each filter is read from a list of parameter names, which are aliases.
        let exact_terms = |names: &[&str]| read_terms(query, names, MatchMode::Whole);
        let time_range = |names: &[&str]| TimeFilter::read(query, names, now);

        // A bare `timestamp` refers to the event only in a search for events.
        let timestamp_names: &[&str] =
            if scope == RestSearchScope::Events { &["event_timestamp", "timestamp"] } else { &["event_timestamp"] };

        Ok(EventCriteria {
            id: exact_terms(&["eventid", "event_id"])?,
            uuid: exact_terms(&["event_uuid"])?,
            extends: exact_terms(&["eventsExtendingUuid"])?,
            organisation: exact_terms(&["org", "orgc_id"])?,
            tags: exact_terms(&["event_tags"])?,
            all_tags: None,
            excluded_tags: None,

            // A title matches if it merely contains the term.
            title: read_terms(query, &["eventinfo"], MatchMode::Part)?,
            threat_level: exact_terms(&["threatlevel", "threat_level_id"])?,
            analysis: exact_terms(&["analysis"])?,
            distribution: exact_terms(&["distribution"])?,
            published: FlagFilter::read(query, "published")?,
            timestamp: time_range(timestamp_names)?,
            publish_timestamp: time_range(&["publish_timestamp", "last"])?,

            // Combine `from` and `to` into one range. An event's date has no time of day, so start at midnight.
            date: time_range(&["from", "datefrom", "date"])?
                .intersect(time_range(&["to", "dateuntil"])?.into_upper_bound())
                .round_start_to_day(),
        })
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
        let event = entry.fields();
        self.event.matches_identity(event) && self.event.matches_tags(entry) && self.event.matches_properties(event)
    }

    /// Whether evaluating the search requires the event's content.
    pub fn asks_for_content(&self) -> bool {
        self.attribute.requires_matching_attribute()
            || self.attribute.uuid.is_some()
            || self.attribute.anywhere.is_some()
    }

    /// Whether the event itself or any of its attributes matches.
    pub fn accept_event(&self, event: &ServedEvent) -> bool {
        let fields = event.fields();
        let texts = || tag_names(fields).chain([text_field(fields, "info")]);
        let is_itself = !self.attribute.requires_matching_attribute()
            && passes_filter(&self.attribute.uuid, [text_field(fields, "uuid")])
            && self.attribute.anywhere.as_ref().is_none_or(|terms| terms.matches_values(texts()));
        is_itself || event.attributes().any(|(object, attribute)| self.accept_attribute(event, object, attribute))
    }

    /// Whether an attribute matches.
    pub fn accept_attribute(&self, event: &ServedEvent, object: Option<&Fields>, attribute: &Fields) -> bool {
        self.attribute.matches(event.fields(), object, attribute) && self.has_no_excluded_tag(attribute)
    }

    /// Whether attributes are selected by nothing but `uuid`, `type`, `to_ids` and `deleted`, and are not sorted.
    pub fn is_plain(&self) -> bool {
        self.attribute.has_only_basic_filters()
            && self.event.excluded_tags.is_none()
            && !self.metadata
            && self.order.is_none()
    }

    /// Whether the search is [plain](Self::is_plain), and `uuid` does not single out attributes of this event.
    pub fn is_plain_for(&self, event: &ObjectUuid) -> bool {
        self.is_plain() && self.attribute.uuid_filter_selects_whole_event(&event.hyphenated())
    }

    /// Whether an attribute matches a [plain](Self::is_plain_for) search.
    pub(crate) fn matches_plain_attribute(&self, type_name: &str, to_ids: bool, is_deleted: bool) -> bool {
        let filter = &self.attribute;
        filter.deleted.accepts(is_deleted)
            && filter.to_ids.is_none_or(|flag| flag.accepts(to_ids))
            && passes_filter(&filter.type_name, [type_name])
    }

    /// Whether an element passes the `deleted` filter.
    fn accept_deleted(&self, element: &Fields) -> bool {
        self.attribute.deleted.accepts(is_true(element.get("deleted")))
    }

    /// Whether an attribute passes the type and category filters.
    pub fn accept_type(&self, attribute: &Fields) -> bool {
        self.attribute.matches_type_and_category(attribute)
    }

    /// Whether an attribute is kept in a matching event or object. As in MISP, `deleted`, `to_ids` and excluded tags remove
    /// attributes, while other filters only select results.
    pub fn keeps(&self, attribute: &Fields) -> bool {
        self.attribute.passes_flags_and_blocked_tags(attribute) && self.has_no_excluded_tag(attribute)
    }

    /// Removes the elements that the search does not [keep](Self::keeps) from an event.
    pub fn narrow(&self, event: &mut ServedEvent) {
        let fields = event.fields_mut();
        retain_members(fields, "Attribute", &|attribute| self.keeps(attribute));
        members_mut(fields, "Object")
            .for_each(|object| retain_members(object, "Attribute", &|attribute| self.keeps(attribute)));
        retain_members(fields, "Object", &|object| {
            self.accept_deleted(object) || members(object, "Attribute").next().is_some()
        });
        retain_members(fields, "EventReport", &|report| self.accept_deleted(report));
    }

    fn has_no_excluded_tag(&self, attribute: &Fields) -> bool {
        self.event.excluded_tags.as_ref().is_none_or(|terms| terms.matches_tags(tag_names(attribute)))
    }

    /// Whether the search asks for deleted attributes, and is no look-up, for which any result would mean a hit.
    pub fn asks_for_endings(&self) -> bool {
        let filter = &self.attribute;
        let [first, second] = &filter.parts;
        filter.deleted.accepts(true)
            && [&filter.value, first, second, &filter.anywhere].into_iter().all(Option::is_none)
    }

    /// Whether an event's [placeholder](ServedEvent::retired) passes the filters on its identity and times.
    pub fn accept_endings_of(&self, placeholder: &ServedEvent) -> bool {
        let filter = &self.event;
        let event = placeholder.fields();
        matches_id_uuid_or_name(&filter.id, Some(event))
            && passes_filter(&filter.uuid, [placeholder.uuid().hyphenated().as_str()])
            && filter.published.is_none_or(|flag| flag.accepts(true))
            && filter.timestamp.matches_field(event, "timestamp")
            && filter.publish_timestamp.matches_field(event, "publish_timestamp")
    }

    /// Whether an element of an event passes the `uuid` filter.
    pub fn accept_uuid(&self, event: &ObjectUuid, element: &ObjectUuid) -> bool {
        let filter = &self.attribute.uuid;
        filter.is_none() || passes_filter(filter, [event.hyphenated().as_str(), element.hyphenated().as_str()])
    }

    /// Whether an attribute that ended at `time` is asked for. A poll for events does not repeat earlier endings.
    pub fn accept_ending_time(&self, time: UnixSeconds) -> bool {
        let of_event = [self.event.timestamp, self.event.publish_timestamp];
        let of_attribute = [self.attribute.timestamp, self.attribute.own_timestamp];
        of_event.iter().chain(&of_attribute).all(|span| span.contains(time.0))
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
    pub fn read(query: &Fields) -> Result<Self, CriteriaError> {
        read_terms(query, &["tagname", "tag", "name"], MatchMode::Whole)?.map(Self).ok_or(CriteriaError::NoName)
    }

    /// Whether a tag name matches.
    pub fn accept(&self, name: &str) -> bool {
        self.0.matches_values([name].into_iter())
    }
}

const VALUE: [&str; 2] = ["value", "attribute"];
/// Aliases of the parameter that searches all text fields.
const ANYWHERE: [&str; 4] = ["searchall", "quickFilter", "quickfilter", "all"];

#[derive(Clone, Debug)]
struct AttributeCriteria {
    scope: RestSearchScope,
    uuid: Option<FilterTerms>,
    value: Option<FilterTerms>,
    /// The first and second part of a composite value.
    parts: [Option<FilterTerms>; 2],
    type_name: Option<FilterTerms>,
    category: Option<FilterTerms>,
    relation: Option<FilterTerms>,
    comment: Option<FilterTerms>,
    object_name: Option<FilterTerms>,
    template: Option<FilterTerms>,
    template_version: Option<FilterTerms>,
    to_ids: Option<FlagFilter>,
    deleted: FlagFilter,
    /// Matches the tags of the attribute or its event.
    tags: Option<FilterTerms>,
    /// Attributes with one of these tags are left out of the events that are found.
    blocked_tags: Option<FilterTerms>,
    /// Matches any text of the attribute or its event.
    anywhere: Option<FilterTerms>,
    timestamp: TimeFilter,
    /// Matches the attribute's timestamp, or the object's in an object search.
    own_timestamp: TimeFilter,
    first_seen: TimeFilter,
    last_seen: TimeFilter,
}

impl AttributeCriteria {
    /// Reads those parameters of a MISP search that filter attributes and objects, such as `type=domain`. `scope`
    /// says what the search returns, for example events or attributes, and `value_mode` how values are compared.
    /// Relative times such as `7d` are counted back from `now`.
    fn read(query: &Fields, scope: RestSearchScope, value_mode: MatchMode, now: u64) -> Result<Self, CriteriaError> {
        let exact_terms = |name: &str| read_terms(query, &[name], MatchMode::Whole);
        let time_range = |name: &str| TimeFilter::read(query, &[name], now);
        let mut value = read_terms(query, &VALUE, value_mode)?;
        let mut anywhere =
            Vec::from_iter(ANYWHERE.into_iter().filter(|name| query.get(*name).is_some_and(is_parameter_enabled)));
        // If `searchall` is a flag beside `value`, the value may occur in any text field.
        if is_true(query.get("searchall")) && value.is_some() {
            value = None;
            anywhere = VALUE.into();
        }
        let anywhere = read_terms(query, &anywhere, MatchMode::ObservableOrPart)?;

        Ok(Self {
            scope,
            uuid: exact_terms("uuid")?,
            value,

            // The two halves of a composite value, such as `filename|md5`.
            parts: [read_terms(query, &["value1"], value_mode)?, read_terms(query, &["value2"], value_mode)?],
            type_name: exact_terms("type")?,
            category: exact_terms("category")?,
            relation: exact_terms("object_relation")?,
            comment: exact_terms("comment")?,
            object_name: exact_terms("object_name")?,
            template: exact_terms("object_template_uuid")?,
            template_version: exact_terms("object_template_version")?,
            to_ids: FlagFilter::read(query, "to_ids")?,

            // Deleted attributes are left out unless the client asks for them.
            deleted: FlagFilter::read(query, "deleted")?.unwrap_or(FlagFilter::Off),
            tags: read_terms(query, &["tags", "tag"], MatchMode::Whole)?,
            blocked_tags: exact_terms("blockedAttributeTags")?,
            anywhere,
            timestamp: time_range("attribute_timestamp")?,

            // In a search for events, a bare `timestamp` filters the event instead.
            own_timestamp: if scope == RestSearchScope::Events {
                TimeFilter::default()
            } else {
                time_range("timestamp")?
            },
            first_seen: time_range("first_seen")?,

            // Here a single time means "until then", not "since then".
            last_seen: time_range("last_seen")?.into_upper_bound(),
        })
    }

    /// Whether any filter can be satisfied only by an attribute.
    fn requires_matching_attribute(&self) -> bool {
        self.has_value_object_or_time_filter()
            || self.type_name.is_some()
            || self.to_ids.is_some_and(|flag| flag != FlagFilter::Either)
            || self.deleted == FlagFilter::On
    }

    /// Whether `uuid` is absent, or selects every attribute of this event.
    fn uuid_filter_selects_whole_event(&self, event: &str) -> bool {
        self.uuid.clone().map(FilterTerms::split_exclusions).is_none_or(|(included, excluded)| {
            self.scope != RestSearchScope::Objects && excluded.is_none() && included.matches_values([event].into_iter())
        })
    }

    /// Whether an attribute of `event` passes all filters. `object` is the object that contains it, if any.
    fn matches(&self, event: &Fields, object: Option<&Fields>, attribute: &Fields) -> bool {
        // In an object search, the times are those of the object, and the event's UUID selects nothing.
        let (subject, event_uuid) = match (self.scope, object) {
            (RestSearchScope::Objects, Some(object)) => (object, ""),
            _ => (attribute, text_field(event, "uuid")),
        };
        let object_uuid = object.map_or_default(|object| text_field(object, "uuid"));

        self.passes_flags_and_blocked_tags(attribute)
            && self.matches_type_and_category(attribute)
            && passes_filter(&self.uuid, [text_field(attribute, "uuid"), object_uuid, event_uuid])
            && passes_filter(&self.relation, [text_field(attribute, "object_relation")])
            && passes_filter(&self.comment, [text_field(attribute, "comment")])
            && self.matches_object(object)
            && self.timestamp.matches_field(attribute, "timestamp")
            && self.own_timestamp.matches_field(subject, "timestamp")
            && self.first_seen.matches_field(subject, "first_seen")
            && self.last_seen.matches_field(subject, "last_seen")
            && self.tags.as_ref().is_none_or(|terms| terms.matches_tags(tag_names(event).chain(tag_names(attribute))))
            && self.matches_value(text_field(attribute, "type"), text_field(attribute, "value"))
            && self.matches_any_text(event, attribute)
    }

    fn matches_object(&self, object: Option<&Fields>) -> bool {
        let field = |key: &str| object.map_or_default(|object| text_field(object, key));
        if !passes_filter(&self.object_name, [field("name")])
            || !passes_filter(&self.template, [field("template_uuid")])
        {
            return false;
        }
        if self.template_version.is_none() {
            return true;
        }

        // The version may be a number or a string.
        let version = object.and_then(|object| object.get("template_version")).map_or_default(Value::to_string);
        passes_filter(&self.template_version, [version.trim_matches('"')])
    }

    fn matches_any_text(&self, event: &Fields, attribute: &Fields) -> bool {
        let Some(filter) = &self.anywhere else { return true };
        let values = spellings(text_field(attribute, "type"), text_field(attribute, "value"));
        let texts =
            values.iter().map(String::as_str).chain([text_field(attribute, "comment"), text_field(event, "info")]);
        filter.matches_values(texts.chain(tag_names(event)).chain(tag_names(attribute)))
    }

    fn passes_flags_and_blocked_tags(&self, attribute: &Fields) -> bool {
        self.deleted.accepts(is_true(attribute.get("deleted")))
            && self.to_ids.is_none_or(|flag| flag.accepts(is_true(attribute.get("to_ids"))))
            && self.blocked_tags.as_ref().is_none_or(|terms| !terms.matches_tags(tag_names(attribute)))
    }

    /// A type or category unknown to MISP also matches by its original spelling.
    fn matches_type_and_category(&self, attribute: &Fields) -> bool {
        let names = |key: &str| {
            let original = attribute.get(ORIGINAL).and_then(|original| original.get(key)?.as_str());
            [text_field(attribute, key), original.unwrap_or(text_field(attribute, key))]
        };
        passes_filter(&self.type_name, names("type")) && passes_filter(&self.category, names("category"))
    }

    fn has_only_basic_filters(&self) -> bool {
        let texts = [&self.tags, &self.blocked_tags, &self.anywhere];
        !self.has_value_object_or_time_filter() && texts.into_iter().all(Option::is_none)
    }

    fn has_value_object_or_time_filter(&self) -> bool {
        let [first, second] = &self.parts;
        let of_attribute = [&self.value, first, second, &self.category, &self.relation, &self.comment];
        let of_object = [&self.object_name, &self.template, &self.template_version];
        let spans = [self.timestamp, self.own_timestamp, self.first_seen, self.last_seen];
        of_attribute.into_iter().chain(of_object).any(Option::is_some) || !spans.iter().all(TimeFilter::is_unbounded)
    }

    fn matches_value(&self, type_name: &str, value: &str) -> bool {
        let accept = |terms: &Option<FilterTerms>, (type_name, value): (&str, &str)| {
            terms
                .as_ref()
                .is_none_or(|terms| terms.matches_values(spellings(type_name, value).iter().map(String::as_str)))
        };
        let parts = split_composite(type_name, value).unwrap_or([(type_name, value), ("", "")]);
        accept(&self.value, (type_name, value)) && self.parts.iter().zip(parts).all(|(terms, part)| accept(terms, part))
    }
}
