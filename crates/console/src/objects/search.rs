//! Searching by value. Values are posted, so that they stay out of URLs, histories and proxy logs.

use askama::Template;
use cresset_analysis::lookup::{value_terms, values_in};
use cresset_gateway::HubInfo;
use cresset_hub::access::{Found, Listed, Reader};
use cresset_interop::alert::MESSAGE_MEDIA_TYPE;
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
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
        Ok(look_for(&reader, &hub, values_in(&text))?)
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

fn look_for(reader: &Reader<'_>, hub: &HubInfo, values: Vec<String>) -> Result<Results, StoreError> {
    let (total, mut listed, mut results) = (values.len(), 0, Results::default());
    let (kinds, terms): (Vec<_>, Vec<_>) = values.iter().take(VALUES_MAX).map(|value| value_terms(value)).unzip();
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

fn rows(reader: &Reader<'_>, hub: &HubInfo, objects: &[Listed]) -> Result<Vec<ObjectRow>, StoreError> {
    objects.iter().map(|object| ObjectRow::new(reader, hub, object)).collect()
}
