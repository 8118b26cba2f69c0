//! The search criteria of `sightings/restSearch`.

use cresset_interop::misp::served::{EventName, Fields, is_true, number_of};
use serde_json::Value;

use super::parameters::{
    Page, TimeFilter, find_parameter, parse_pagination, passes_filter, read_terms, refuse_unknown_parameters,
};
use crate::sighting::ServedSighting;
use crate::terms::{CriteriaError, FilterTerms, MatchMode};

const SUBJECTS_MAX: usize = 10_000;
/// The default search period, as in MISP.
const DAYS: u64 = 30;

/// MISP's parameters. Results always have what `includeUuid` asks for.
const PARAMETERS: [&str; 15] = [
    "context",
    "returnFormat",
    "id",
    "uuid",
    "type",
    "from",
    "to",
    "last",
    "org_id",
    "source",
    "includeAttribute",
    "includeEvent",
    "includeUuid",
    "limit",
    "page",
];

/// A search for sightings.
#[derive(Clone, Debug)]
pub struct SightingCriteria {
    /// The events or attributes to search, depending on `context`; `None` means all.
    pub subjects: Option<Vec<EventName>>,
    /// Whether each result has its attribute.
    pub with_attribute: bool,
    /// Whether each result has its event.
    pub with_event: bool,
    /// The page of results to return.
    pub page: Page,
    organisation: Option<FilterTerms>,
    kind: Option<FilterTerms>,
    source: Option<FilterTerms>,
    seen: TimeFilter,
}

impl SightingCriteria {
    /// Reads the search parameters. Time spans are relative to `now`.
    pub fn read(query: &Fields, now: u64) -> Result<Self, CriteriaError> {
        let from = TimeFilter::read(query, &["from", "last"], now)?;
        let to = TimeFilter::read(query, &["to"], now)?;
        let beginning = from.from.unwrap_or(now.saturating_sub(DAYS * 86_400));
        let subjects =
            find_parameter(query, &["uuid", "id"]).map(|(_, value)| parse_ids_or_uuids(value)).transpose()?;

        Ok(Self {
            subjects,
            with_attribute: is_true(query.get("includeAttribute")),
            with_event: is_true(query.get("includeEvent")),
            page: parse_pagination(query)?,
            organisation: read_terms(query, &["org_id"], MatchMode::Whole)?,
            kind: read_terms(query, &["type"], MatchMode::Whole)?,
            source: read_terms(query, &["source"], MatchMode::Whole)?,
            seen: TimeFilter { from: Some(beginning), to: to.from.or(from.to) },
        })
    }

    /// Refuses the parameters of `sightings/restSearch` that this server would not honour.
    pub fn refuse_unknown(query: &Fields) -> Result<(), CriteriaError> {
        if find_parameter(query, &["returnFormat"]).is_some_and(|(_, format)| format != "json") {
            return Err(CriteriaError::Invalid("returnFormat", "json"));
        }
        refuse_unknown_parameters(query, |name| PARAMETERS.contains(&name))
    }

    /// No earlier sighting matches.
    pub fn earliest_time(&self) -> u64 {
        self.seen.from.unwrap_or(0)
    }

    /// Whether a sighting matches.
    pub fn accept(&self, served: &ServedSighting) -> bool {
        let reporter = &served.reporter;
        let kind = served.sighting.kind.number().to_string();
        let id = number_of(&reporter.uuid).to_string();
        let uuid = reporter.uuid.hyphenated();
        self.seen.contains(served.sighting.seen.0)
            && passes_filter(&self.kind, [kind.as_str()])
            && passes_filter(&self.source, [served.source.as_str()])
            && passes_filter(&self.organisation, [&uuid, &id, &reporter.name].map(String::as_str))
    }
}

/// Reads one ID or UUID, or a list of them.
fn parse_ids_or_uuids(parameter: &Value) -> Result<Vec<EventName>, CriteriaError> {
    let values = parameter.as_array().map_or(std::slice::from_ref(parameter), Vec::as_slice);
    if values.len() > SUBJECTS_MAX {
        return Err(CriteriaError::TooMany);
    }

    let mut subjects = Vec::new();
    for value in values {
        let name = match value {
            Value::Number(number) => number.as_u64().map(EventName::Number),
            Value::String(text) => EventName::parse(text),
            _ => None,
        };
        subjects.push(name.ok_or(CriteriaError::Number("id"))?);
    }
    Ok(subjects)
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
    use serde_json::json;

    use super::*;
    use cresset_interop::misp::served::Organisation;
    use cresset_interop::sightings::{Sighting, SightingKind};

    const NOW: u64 = 1_795_302_750;

    #[test]
    fn a_search_finds_what_misp_would_find() {
        let uuid = ObjectUuid([7; 16]);
        let seen = UnixSeconds(NOW - 40 * 86_400);
        let served = ServedSighting {
            sighting: Sighting { uuid, event: uuid, attribute: uuid, seen, kind: SightingKind::Seen },
            source: "sensor".to_owned(),
            reporter: Organisation { uuid, name: "HUB".to_owned() },
        };
        let check = |asked: Value, expected: bool| {
            let criteria = SightingCriteria::read(asked.as_object().unwrap(), NOW).unwrap();
            assert_eq!(criteria.accept(&served), expected, "{asked}");
        };
        // A pulling server requests all sightings.
        check(json!({"last": 0, "includeUuid": true, "uuid": [uuid.hyphenated()]}), true);
        check(json!({}), false);
        check(json!({"last": "50d", "type": null, "org_id": null}), true);
        check(json!({"last": 0, "org_id": [format!("!{}", uuid.hyphenated())]}), false);
        check(json!({"last": 0, "org_id": "HUB", "type": "0", "source": "sensor"}), true);
        check(json!({"last": 0, "type": "1"}), false);
        check(json!({"from": "1970-01-02", "to": "1d"}), true);
        check(json!({"from": "1970-01-02", "to": "45d"}), false);
    }

    #[test]
    fn subjects_are_uuids_or_numbers() {
        let read = |asked: Value| SightingCriteria::read(asked.as_object().unwrap(), NOW);
        assert_eq!(read(json!({"id": 7})).unwrap().subjects, Some(vec![EventName::Number(7)]));
        assert_eq!(read(json!({"id": null})).unwrap().subjects, None);
        assert!(read(json!({"id": "x"})).is_err() && read(json!({"uuid": vec![1; SUBJECTS_MAX + 1]})).is_err());
    }
}
