//! Saved searches in the console: the forms that change them, and their part of the inbox.

use askama::Template;
use axum::extract::Path;
use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Form, Page, PageError, PageResult, Viewer, redirect_to};

use super::form::parse_search_request;
use crate::saved::{SaveRequest, SavedSearch, SavedSearches};

const INBOX: &str = "/inbox#saved-searches";

/// A person's saved searches and their new hits, as cards for the inbox. Empty if there are none.
#[derive(Template)]
#[template(path = "search/saved.html")]
pub struct SavedSearchCards {
    page: Page,
    searches: Vec<SavedSearch>,
}

impl SavedSearchCards {
    /// Runs the searches of the reader's account. Blocks.
    pub fn new(context: &GatewayContext, reader: &Reader<'_>, page: &Page) -> Result<Self, PageError> {
        Ok(Self { page: page.clone(), searches: SavedSearches::new(context).list_with_new_hits(reader)? })
    }

    /// Whether any search has a new hit.
    pub fn has_new_hits(&self) -> bool {
        self.searches.iter().any(|saved| !saved.new_hits.is_empty())
    }
}

impl SavedSearch {
    /// The fields with which the search page repeats it. The page takes values as a part of the text.
    fn build_form_fields(&self) -> Vec<(&'static str, String)> {
        let search = &self.search;
        let values = search.values.iter().map(|value| format!(" \"{}\"", value.replace('"', " ")));
        let mut fields =
            vec![("text", search.text.clone() + &String::from_iter(values)), ("sort", "newest".to_owned())];
        for (name, values) in [
            ("topics", search.topics.as_slice()),
            ("countries", search.countries.as_slice()),
            ("sectors", search.sectors.as_slice()),
            ("formats", search.formats.as_slice()),
            ("tlp", search.tlp.as_slice()),
            ("reported_since", search.reported_since.as_slice()),
            ("reported_until", search.reported_until.as_slice()),
        ] {
            fields.extend(values.iter().map(|value| (name, value.clone())));
        }
        fields.extend(self.include_red.then(|| ("red", "yes".to_owned())));
        fields
    }
}

// These change only the person's own inbox, so they need no operator's rights.

pub(super) async fn save_search(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    let request = SaveRequest {
        name: String::new(),
        search: parse_search_request(&fields),
        include_red: fields.has("red", "yes"),
    };
    let saved = SavedSearches::new(viewer.context());
    viewer.read(move |reader| Ok(saved.save(reader, &request).map_err(ServiceError::from)?)).await?;
    redirect_to(INBOX)
}

pub(super) async fn mark_hits_read(viewer: Viewer, Path(id): Path<String>, Form { fields, .. }: Form) -> PageResult {
    let saved = SavedSearches::new(viewer.context());
    let marking = viewer
        .read(move |reader| Ok(saved.mark_read(reader, &id, fields.text("up_to")).map_err(ServiceError::from)?));
    marking.await?.ok_or_else(PageError::not_found)?;
    redirect_to("/inbox")
}

pub(super) async fn delete_search(viewer: Viewer, Path(id): Path<String>, _: Form) -> PageResult {
    let saved = SavedSearches::new(viewer.context());
    let account = viewer.account.id;
    viewer.run_blocking_for_page(move || Ok(saved.delete(&account, &id)?)).await?;
    redirect_to(INBOX)
}
