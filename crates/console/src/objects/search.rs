//! Searching by value. Values are posted, so that they stay out of URLs, histories and proxy logs.

use std::collections::HashSet;

use askama::Template;
use cresset_gateway::HubInfo;
use cresset_hub::access::{Found, Listed, Reader, Term};
use cresset_interop::alert::MESSAGE_MEDIA_TYPE;
use cresset_interop::observable::{Sought, in_text};
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::row::ObjectRow;
use crate::frame::{Fields, Form, Nav, Page, PageResult, Viewer, render, render_with};

/// Recent objects that are listed, and those that they are chosen from.
const RECENT: usize = 30;
const RECENT_READ: usize = 500;
/// Pasted text of one search, and the values that are taken from it.
const TEXT_BYTES_MAX: usize = 1 << 20;
const VALUES_MAX: usize = 1_000;
/// Objects that are listed for one value: its share of [`OBJECTS_SHARED`], and at least [`OBJECTS_MIN`].
const OBJECTS_SHARED: usize = 200;
const OBJECTS_MIN: usize = 3;
/// After this many objects the remaining values are not searched.
const OBJECTS_MAX: usize = 1_000;
/// A line of up to this many words may be one value, such as a file name.
const PHRASE_WORDS_MAX: usize = 4;

#[derive(Template)]
#[template(path = "objects/search.html")]
struct SearchPage {
    page: Page,
    form: Fields,
    is_cleared: bool,
    /// Some stored objects cannot be read.
    is_incomplete: bool,
    recent: Vec<ObjectRow>,
    results: Option<Results>,
}

#[derive(Default)]
struct Results {
    found: Vec<Searched>,
    missing: Vec<Searched>,
    /// How many values were not searched, and the first of them.
    cut: Option<(usize, String)>,
}

struct Searched {
    value: String,
    kind: &'static str,
    objects: Vec<ObjectRow>,
    has_more: bool,
}

pub(super) async fn recent(viewer: Viewer) -> PageResult {
    let hub = viewer.context().hub.clone();
    let read = viewer.read(move |reader| {
        let mut newest = reader.newest(RECENT_READ)?;
        // Receipts and sightings would bury everything else, and are shown with what they are about.
        newest.retain(|object| !matches!(object.handle.media_type(), Some(MESSAGE_MEDIA_TYPE | SIGHTINGS_MEDIA_TYPE)));
        newest.truncate(RECENT);
        Ok(rows(reader, &hub, &newest)?)
    });
    let recent = read.await?;
    render(&SearchPage { recent, ..SearchPage::new(&viewer, Fields::default()) })
}

pub(super) async fn search(viewer: Viewer, Form { fields: mut form, .. }: Form) -> PageResult {
    let text = form.required("values");
    if text.len() > TEXT_BYTES_MAX {
        form.reject("values", format!("Paste at most {} MiB at a time.", TEXT_BYTES_MAX >> 20));
    }
    if !form.is_valid() {
        return render_with(form.status(), &SearchPage::new(&viewer, form));
    }
    let (hub, with_red) = (viewer.context().hub.clone(), form.has("red", "yes"));
    let results = viewer.read(move |reader| {
        let reader = if with_red { reader.clone() } else { reader.without_red() };
        Ok(look_for(&reader, &hub, values(&text))?)
    });
    render(&SearchPage { results: Some(results.await?), ..SearchPage::new(&viewer, form) })
}

impl SearchPage {
    fn new(viewer: &Viewer, form: Fields) -> Self {
        Self {
            page: viewer.page(Nav::Search, "Search"),
            form,
            is_cleared: viewer.account.cleared,
            is_incomplete: viewer.context().access.is_incomplete(),
            recent: Vec::new(),
            results: None,
        }
    }
}

/// One value a line; of a list or a sentence, the indicators in it. Each once.
fn values(text: &str) -> Vec<String> {
    let is_text = |value: &str| Sought::read(value).kind() == "text";
    let mut values = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split([' ', '\t', ',', ';']).filter(|word| !word.is_empty()).collect();
        if words.len() == 1 || !is_text(line) {
            values.push(line.trim_end_matches([',', ';']).to_owned());
        } else if !words.iter().copied().any(is_text) {
            values.extend(words.into_iter().map(str::to_owned));
        } else {
            let mentioned: Vec<String> = in_text(line).map(|found| found.to_string()).collect();
            values.extend((mentioned.is_empty() || words.len() <= PHRASE_WORDS_MAX).then(|| line.to_owned()));
            values.extend(mentioned);
        }
    }
    let mut seen = HashSet::new();
    values.retain(|value| !value.is_empty() && seen.insert(value.clone()));
    values
}

fn look_for(reader: &Reader<'_>, hub: &HubInfo, values: Vec<String>) -> Result<Results, StoreError> {
    let (total, mut listed, mut results) = (values.len(), 0, Results::default());
    let (kinds, terms): (Vec<_>, Vec<_>) = values.iter().take(VALUES_MAX).map(|value| terms(value)).unzip();
    let mut found = reader.find(&terms, (OBJECTS_SHARED / total.max(1)).max(OBJECTS_MIN))?.into_iter().zip(kinds);
    for (number, value) in values.into_iter().enumerate() {
        let Some((Found { results: mut objects, more }, kind)) = found.next().filter(|_| listed < OBJECTS_MAX) else {
            results.cut = Some((total - number, value));
            break;
        };
        objects.sort_by_key(|object| std::cmp::Reverse(object.handle.stored));
        listed += objects.len();
        let list = if objects.is_empty() { &mut results.missing } else { &mut results.found };
        list.push(Searched { value, kind, objects: rows(reader, hub, &objects)?, has_more: more });
    }
    Ok(results)
}

/// What a value is read as, and the terms that stand for it.
fn terms(value: &str) -> (&'static str, Vec<Term>) {
    let sought = Sought::read(value);
    match ObjectUuid::parse_hyphenated(&value.to_lowercase()) {
        Ok(uuid) => ("UUID", vec![Term::Element(uuid), Term::Value(sought)]),
        Err(_) if sought.kind() == "text" => ("text or tag", vec![Term::Value(sought), Term::Tag(value.to_owned())]),
        Err(_) => (sought.kind(), vec![Term::Value(sought)]),
    }
}

fn rows(reader: &Reader<'_>, hub: &HubInfo, objects: &[Listed]) -> Result<Vec<ObjectRow>, StoreError> {
    objects.iter().map(|object| ObjectRow::new(reader, hub, object)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_taken_from_lines_lists_and_sentences() {
        assert_eq!(values(" evil[.]example,\r\n\n192.0.2.0/24\nevil[.]example"), ["evil[.]example", "192.0.2.0/24"]);
        assert_eq!(values("192.0.2.1, 192.0.2.2;*.evil.example"), ["192.0.2.1", "192.0.2.2", "*.evil.example"]);
        assert_eq!(values("It then talks to 192[.]0[.]2[.]7 every hour."), ["192.0.2.7"]);
        assert_eq!(values("Cozy Bear"), ["Cozy Bear"]);
    }
}
