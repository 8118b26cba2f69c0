//! The filters of a search that look at attributes and objects.

use cresset_interop::misp::served::{Fields, ORIGINAL, is_true, tag_names, text_field};
use cresset_interop::observable::{spellings, split_composite};
use serde_json::Value;

use super::parameters::{FlagFilter, RestSearchScope, TimeFilter, is_parameter_enabled, passes_filter, read_terms};
use crate::terms::{CriteriaError, FilterTerms, MatchMode};

/// Aliases of the parameter that searches all text fields.
const ANYWHERE: [&str; 4] = ["searchall", "quickFilter", "quickfilter", "all"];

#[derive(Clone, Debug)]
pub(super) struct AttributeCriteria {
    scope: RestSearchScope,
    pub(super) uuid: Option<FilterTerms>,
    pub(super) value: Option<FilterTerms>,
    /// The first and second part of a composite value.
    pub(super) parts: [Option<FilterTerms>; 2],
    pub(super) type_name: Option<FilterTerms>,
    category: Option<FilterTerms>,
    relation: Option<FilterTerms>,
    comment: Option<FilterTerms>,
    pub(super) object_name: Option<FilterTerms>,
    template: Option<FilterTerms>,
    template_version: Option<FilterTerms>,
    pub(super) to_ids: Option<FlagFilter>,
    pub(super) deleted: FlagFilter,
    /// Matches the tags of the attribute or its event.
    pub(super) tags: Option<FilterTerms>,
    /// Attributes with one of these tags are left out of the events that are found.
    pub(super) blocked_tags: Option<FilterTerms>,
    /// Matches any text of the attribute or its event.
    pub(super) anywhere: Option<FilterTerms>,
    pub(super) timestamp: TimeFilter,
    /// Matches the attribute's timestamp, or the object's in an object search.
    pub(super) own_timestamp: TimeFilter,
    pub(super) first_seen: TimeFilter,
    pub(super) last_seen: TimeFilter,
}

/// The filters on an attribute's value and on all of its texts.
struct TextFilters {
    value: Option<FilterTerms>,
    anywhere: Option<FilterTerms>,
}

impl TextFilters {
    fn read(query: &Fields, value_mode: MatchMode) -> Result<Self, CriteriaError> {
        const VALUE: [&str; 2] = ["value", "attribute"];
        let value = read_terms(query, &VALUE, value_mode)?;

        // If `searchall` is a flag beside `value`, the value may occur in any text field.
        if is_true(query.get("searchall")) && value.is_some() {
            return Ok(Self { value: None, anywhere: read_terms(query, &VALUE, MatchMode::ObservableOrPart)? });
        }

        let enabled: Vec<&str> =
            ANYWHERE.into_iter().filter(|name| query.get(*name).is_some_and(is_parameter_enabled)).collect();
        Ok(Self { value, anywhere: read_terms(query, &enabled, MatchMode::ObservableOrPart)? })
    }
}

impl AttributeCriteria {
    /// Reads those parameters of a MISP search that filter attributes and objects, such as `type=domain`. `scope`
    /// says what the search returns, for example events or attributes, and `value_mode` how values are compared.
    /// Relative times such as `7d` are counted back from `now`.
    pub(super) fn read(
        query: &Fields,
        scope: RestSearchScope,
        value_mode: MatchMode,
        now: u64,
    ) -> Result<Self, CriteriaError> {
        let exact_terms = |name: &str| read_terms(query, &[name], MatchMode::Whole);
        let time_range = |name: &str| TimeFilter::read(query, &[name], now);
        let TextFilters { value, anywhere } = TextFilters::read(query, value_mode)?;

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
    pub(super) fn requires_matching_attribute(&self) -> bool {
        let [first, second] = &self.parts;
        let of_attribute = [&self.value, first, second, &self.type_name, &self.category, &self.relation, &self.comment];
        let of_object = [&self.object_name, &self.template, &self.template_version];
        let spans = [self.timestamp, self.own_timestamp, self.first_seen, self.last_seen];
        of_attribute.into_iter().chain(of_object).any(Option::is_some)
            || !spans.iter().all(TimeFilter::is_unbounded)
            || self.to_ids.is_some_and(|flag| flag != FlagFilter::Either)
            || self.deleted == FlagFilter::On
    }

    /// Whether `uuid` is absent, or selects every attribute of this event.
    pub(super) fn uuid_filter_selects_whole_event(&self, event: &str) -> bool {
        self.uuid.clone().map(FilterTerms::split_exclusions).is_none_or(|(included, excluded)| {
            self.scope != RestSearchScope::Objects && excluded.is_none() && included.matches_values([event].into_iter())
        })
    }

    pub(super) fn has_only_basic_filters(&self) -> bool {
        let [first, second] = &self.parts;
        let of_attribute = [&self.value, first, second, &self.category, &self.relation, &self.comment];
        let of_object = [&self.object_name, &self.template, &self.template_version];
        let texts = [&self.tags, &self.blocked_tags, &self.anywhere];
        let spans = [self.timestamp, self.own_timestamp, self.first_seen, self.last_seen];
        of_attribute.into_iter().chain(of_object).chain(texts).all(Option::is_none)
            && spans.iter().all(TimeFilter::is_unbounded)
    }

    /// Whether an attribute of `event` passes all filters. `object` is the object that contains it, if any.
    pub(super) fn matches(&self, event: &Fields, object: Option<&Fields>, attribute: &Fields) -> bool {
        // In an object search, the times are those of the object, and the event's UUID selects nothing.
        let (subject, event_uuid) = match (self.scope, object) {
            (RestSearchScope::Objects, Some(object)) => (object, ""),
            _ => (attribute, text_field(event, "uuid")),
        };
        let object_uuid = object.map(|object| text_field(object, "uuid")).unwrap_or_default();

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
        let field = |key: &str| object.map(|object| text_field(object, key)).unwrap_or_default();
        if !passes_filter(&self.object_name, [field("name")])
            || !passes_filter(&self.template, [field("template_uuid")])
        {
            return false;
        }
        if self.template_version.is_none() {
            return true;
        }

        // The version may be a number or a string.
        let version =
            object.and_then(|object| object.get("template_version")).map(Value::to_string).unwrap_or_default();
        passes_filter(&self.template_version, [version.trim_matches('"')])
    }

    fn matches_any_text(&self, event: &Fields, attribute: &Fields) -> bool {
        let Some(filter) = &self.anywhere else { return true };
        let values = spellings(text_field(attribute, "type"), text_field(attribute, "value"));
        let texts =
            values.iter().map(String::as_str).chain([text_field(attribute, "comment"), text_field(event, "info")]);
        filter.matches_values(texts.chain(tag_names(event)).chain(tag_names(attribute)))
    }

    pub(super) fn passes_flags_and_blocked_tags(&self, attribute: &Fields) -> bool {
        self.deleted.accepts(is_true(attribute.get("deleted")))
            && self.to_ids.is_none_or(|flag| flag.accepts(is_true(attribute.get("to_ids"))))
            && self.blocked_tags.as_ref().is_none_or(|terms| !terms.matches_tags(tag_names(attribute)))
    }

    /// A type or category unknown to MISP also matches by its original spelling.
    pub(super) fn matches_type_and_category(&self, attribute: &Fields) -> bool {
        let names = |key: &str| {
            let original = attribute.get(ORIGINAL).and_then(|original| original.get(key)?.as_str());
            [text_field(attribute, key), original.unwrap_or(text_field(attribute, key))]
        };
        passes_filter(&self.type_name, names("type")) && passes_filter(&self.category, names("category"))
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
