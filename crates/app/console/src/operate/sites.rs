//! The page of sites that hubs ask others never to block. These declarations are TLP:CLEAR, so every viewer may see them.

use askama::Template;
use axum::extract::State;
use cresset_hub::benign::{DeclarationStatus, HubSites};
use cresset_ui::{Page, PageResult, StatusTone, Viewer, render};

use crate::navigation;
use crate::operations::Operations;

#[derive(Template)]
#[template(path = "operate/sites.html")]
struct SitesPage {
    page: Page,
    hubs: Vec<HubSites>,
}

pub(super) async fn show_sites(State(operations): Operations, viewer: Viewer) -> PageResult {
    let hubs = viewer.run_blocking_for_page(move || Ok(operations.sites.list(None))).await?;
    render(&SitesPage { page: viewer.new_page(navigation::SITES, "Declared sites"), hubs })
}

impl SitesPage {
    fn declaration_status_tone(&self, hub: &HubSites) -> StatusTone {
        if hub.status == DeclarationStatus::Accepted { StatusTone::Ok } else { StatusTone::Warn }
    }
}
