//! Lists the values under which a value may be known, and says which indicators cover each.

use std::collections::HashMap;

use cresset_hub::access::SearchTerm;
use cresset_interop::benign::{Guard, is_checked};
use cresset_interop::blocklist::{BlockListSyntax, BlockListValue};
use cresset_interop::indicator::Indicator;
use cresset_interop::observable::{DomainName, Observable, SearchValue};
use cresset_protocol::ids::ObjectUuid;

use super::MatchKind;
use super::urls::{answers_for, list_url_variants};
use crate::reference::{ReferenceCatalogue, format_topic};

/// Parent domains that are tried for one name, beginning with the registered one.
const PARENTS_MAX: usize = 8;

/// One value to search for.
#[derive(Clone)]
pub(crate) struct Candidate {
    /// How it relates to the value that was asked for.
    pub(super) by: MatchKind,
    pub(super) text: String,
    pub(super) value: Observable,
    pub(crate) terms: Vec<SearchTerm>,
}

/// The distinct candidates of all values of a request.
#[derive(Default)]
pub(super) struct Candidates {
    pub(super) all: Vec<Candidate>,
    positions: HashMap<(MatchKind, String), usize>,
}

/// A value of the request, and the positions of its candidates, the closest first.
pub(super) struct SoughtValue {
    pub(super) kind: &'static str,
    pub(super) steps: Vec<usize>,
}

impl Candidates {
    pub(super) fn add_value(&mut self, text: &str, guard: &Guard, catalogue: &ReferenceCatalogue) -> SoughtValue {
        let (kind, terms) = detect_type_and_search_terms(text);
        let value = Observable::read(text);
        let mut steps = vec![self.insert(MatchKind::Value, text, &value, || terms)];

        // A benign host is shared or trusted, whatever somebody has reported about it.
        let is_unguarded = |(_, wider): &(_, _)| guard.check(wider).is_none();
        let mut wider = list_host_and_parents(&value);
        wider.retain(is_unguarded);
        match (&value, wider.first()) {
            // The index has each URL under its host too, and so finds it with any port and query.
            (Observable::Url(url), Some((MatchKind::Host, host))) => {
                steps.push(self.insert(MatchKind::Url, url.as_str(), &value, || build_terms(host)));
            }
            (Observable::Url(url), _) => {
                let variants = list_url_variants(url).into_iter().map(|variant| (MatchKind::Url, variant));
                wider.splice(..0, variants.filter(is_unguarded));
            }
            _ => {}
        }
        for (by, wider) in wider {
            steps.push(self.insert(by, &wider.to_string(), &wider, || build_terms(&wider)));
        }

        if matches!(value, Observable::Text(_))
            && let Some(entity) = catalogue.find_entity_by_name(text)
        {
            let terms = || catalogue.build_search_terms(&entity.topic);
            steps.push(self.insert(MatchKind::Name, &format_topic(&entity.topic), &value, terms));
        }
        SoughtValue { kind, steps }
    }

    fn insert(
        &mut self,
        by: MatchKind,
        text: &str,
        value: &Observable,
        terms: impl FnOnce() -> Vec<SearchTerm>,
    ) -> usize {
        *self.positions.entry((by, text.to_owned())).or_insert_with(|| {
            self.all.push(Candidate { by, text: text.to_owned(), value: value.clone(), terms: terms() });
            self.all.len() - 1
        })
    }
}

fn build_terms(value: &Observable) -> Vec<SearchTerm> {
    detect_type_and_search_terms(&value.to_string()).1
}

impl Candidate {
    /// Whether block lists can have values of its kind.
    pub(super) fn can_be_blocked(&self) -> bool {
        is_checked(&self.value) || DomainName::from_wildcard(&self.text).is_some()
    }

    /// Whether the entry of an indicator that covers it blocks as much as was asked. A wildcard also blocks the names below.
    pub(super) fn is_blocked_by(&self, entry: &BlockListValue) -> bool {
        if self.by == MatchKind::Parent {
            return entry.form.variant(BlockListSyntax::Rpz) == Some(1) || entry.text.starts_with("*.");
        }
        entry.form.kind() != "url" || matches!(self.value, Observable::Url(_))
    }

    /// The value of `indicator` that covers this one as it would in a block list: ports are ignored, a network covers its
    /// addresses, and a wildcard its names. A URL covers what it answers for.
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
            (Observable::Url(url), own) if self.by != MatchKind::Parent && answers_for(url, own) => true,
            (Observable::FileName(file), _) => self.by == MatchKind::Value && file.eq_ignore_ascii_case(&self.text),
            (value, own) => *value == own,
        };
        let wildcard = || indicator.wildcard_domain().map(|domain| Observable::Text(format!("*.{domain}")));
        indicator.observables.iter().find(covers).cloned().or_else(|| wildcard().filter(|own| *own == self.value))
    }
}

/// The host and the parent domains of a value, the closest first.
fn list_host_and_parents(value: &Observable) -> Vec<(MatchKind, Observable)> {
    let host = match value {
        Observable::Url(_) | Observable::Service(..) | Observable::Mailbox(_) => value.parts().pop(),
        _ => None,
    };
    let parents = match host.as_ref().unwrap_or(value) {
        Observable::Domain(name) => Vec::from_iter(name.registered_parents()),
        _ => Vec::new(),
    };

    let skipped = parents.len().saturating_sub(PARENTS_MAX);
    let mut wider = Vec::from_iter(host.map(|host| (MatchKind::Host, host)));
    wider.extend(parents.into_iter().skip(skipped).map(|parent| (MatchKind::Parent, Observable::Domain(parent))));
    wider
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
