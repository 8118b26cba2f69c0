//! The values under which a value may be known.

use std::collections::HashMap;

use cresset_hub::access::SearchTerm;
use cresset_interop::benign::{Guard, is_checked};
use cresset_interop::indicator::Indicator;
use cresset_interop::observable::{DomainName, Observable, SearchValue};
use cresset_protocol::ids::ObjectUuid;

use super::response::MatchKind;
use crate::reference::{ReferenceCatalogue, format_topic};

/// Parent domains that are tried for one name, beginning with the registered one.
const PARENTS_MAX: usize = 8;

/// What an object must have to count for a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Requirement {
    /// The value in any role, also as the host of a URL or in a text.
    Mention,
    /// An indicator for detection that covers it. So one URL on a host says nothing about the others there.
    Indicator,
    /// The topic, in a report and not in a catalogue.
    Report,
}

/// One value to search for.
pub(super) struct Candidate {
    pub(super) text: String,
    pub(super) value: Observable,
    pub(super) requirement: Requirement,
}

/// The distinct candidates of all values of a request.
#[derive(Default)]
pub(super) struct Candidates {
    pub(super) all: Vec<Candidate>,
    /// The index terms of each.
    pub(super) terms: Vec<Vec<SearchTerm>>,
    positions: HashMap<(Requirement, String), usize>,
}

/// A value of the request, and the positions of its candidates, the closest first.
pub(super) struct SoughtValue {
    pub(super) kind: &'static str,
    pub(super) steps: Vec<(MatchKind, usize)>,
}

impl Candidates {
    pub(super) fn add_value(&mut self, text: &str, guard: &Guard, catalogue: &ReferenceCatalogue) -> SoughtValue {
        let (kind, terms) = detect_type_and_search_terms(text);
        let value = Observable::read(text);
        let mut steps = vec![(MatchKind::Value, self.insert(Requirement::Mention, text, &value, || terms))];

        // A benign host is shared or trusted, whatever somebody has reported about it.
        for (by, wider) in list_wider_values(&value).into_iter().filter(|(_, wider)| guard.check(wider).is_none()) {
            let text = wider.to_string();
            let terms = || vec![SearchTerm::Value(SearchValue::read(&text))];
            steps.push((by, self.insert(Requirement::Indicator, &text, &wider, terms)));
        }

        if matches!(value, Observable::Text(_))
            && let Some(entity) = catalogue.find_entity_by_name(text)
        {
            let terms = || catalogue.build_search_terms(&entity.topic);
            steps
                .push((MatchKind::Name, self.insert(Requirement::Report, &format_topic(&entity.topic), &value, terms)));
        }
        SoughtValue { kind, steps }
    }

    fn insert(
        &mut self,
        requirement: Requirement,
        text: &str,
        value: &Observable,
        terms: impl FnOnce() -> Vec<SearchTerm>,
    ) -> usize {
        *self.positions.entry((requirement, text.to_owned())).or_insert_with(|| {
            self.all.push(Candidate { text: text.to_owned(), value: value.clone(), requirement });
            self.terms.push(terms());
            self.all.len() - 1
        })
    }
}

impl Candidate {
    /// Whether block lists can have values of its kind.
    pub(super) fn can_be_blocked(&self) -> bool {
        is_checked(&self.value) || DomainName::from_wildcard(&self.text).is_some()
    }

    /// The value of `indicator` that covers this one as it would in a block list: ports are ignored, a network covers its
    /// addresses, and a wildcard its names.
    pub(super) fn find_covering_value(&self, indicator: &Indicator) -> Option<Observable> {
        if let Observable::Domain(name) = &self.value
            && let Some(domain) = indicator.wildcard_domain().filter(|domain| name.is_below(domain))
        {
            return Some(Observable::Text(format!("*.{domain}")));
        }

        let covers = |value: &&Observable| match (value, &self.value) {
            (Observable::Network(network), Observable::Address(address)) => network.contains(address),
            (Observable::Network(network), Observable::Network(inner)) => network.contains(inner),
            (Observable::Service(host, _), own) if Observable::from(host.clone()) == *own => true,
            (Observable::FileName(file), _) => {
                self.requirement == Requirement::Mention && file.eq_ignore_ascii_case(&self.text)
            }
            (value, own) => *value == own,
        };
        let wildcard = || indicator.wildcard_domain().map(|domain| Observable::Text(format!("*.{domain}")));
        indicator.observables.iter().find(covers).cloned().or_else(|| wildcard().filter(|own| *own == self.value))
    }
}

/// The other URLs, the host and the parent domains of a value, the closest first.
fn list_wider_values(value: &Observable) -> Vec<(MatchKind, Observable)> {
    let mut wider = Vec::new();
    if let Observable::Url(url) = value {
        wider.extend(list_url_variants(url.as_str()).iter().map(|url| (MatchKind::Url, Observable::read(url))));
    }

    let host = match value {
        Observable::Url(_) | Observable::Service(..) | Observable::Mailbox(_) => value.parts().pop(),
        _ => None,
    };
    let parents = match host.as_ref().unwrap_or(value) {
        Observable::Domain(name) => Vec::from_iter(name.registered_parents()),
        _ => Vec::new(),
    };

    let skipped = parents.len().saturating_sub(PARENTS_MAX);
    wider.extend(host.map(|host| (MatchKind::Host, host)));
    wider.extend(parents.into_iter().skip(skipped).map(|parent| (MatchKind::Parent, Observable::Domain(parent))));
    wider
}

/// Logs often lack a request's scheme, and reports its query.
fn list_url_variants(url: &str) -> Vec<String> {
    let Some(("http" | "https", rest)) = url.split_once("://") else { return Vec::new() };
    let without_query = rest.split_once('?').map(|(path, _)| path);

    let forms = [rest].into_iter().chain(without_query);
    let variants = forms.flat_map(|rest| ["https", "http"].map(|scheme| format!("{scheme}://{rest}")));
    variants.filter(|variant| variant != url).collect()
}

/// Whether a value is read as plain text, not as an address, a domain, a hash or the like.
pub fn is_plain_text_value(value: &str) -> bool {
    SearchValue::read(value).kind() == "text"
}

/// Returns the detected type of a value, and the alternative index terms that match it.
pub fn detect_type_and_search_terms(value: &str) -> (&'static str, Vec<SearchTerm>) {
    let sought = SearchValue::read(value);
    match ObjectUuid::parse_hyphenated(value) {
        Ok(uuid) => ("UUID", vec![SearchTerm::Element(uuid), SearchTerm::Value(sought)]),
        Err(_) if sought.kind() == "text" => {
            ("text or tag", vec![SearchTerm::Value(sought), SearchTerm::Tag(value.to_owned())])
        }
        Err(_) => (sought.kind(), vec![SearchTerm::Value(sought)]),
    }
}
