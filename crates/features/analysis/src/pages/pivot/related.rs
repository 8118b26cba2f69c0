//! The card of an object's page that shows the related objects.

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_ui::{Page, PageError, Viewer};

use super::graph::{RelatedGraph, ReportChart};
use super::link::PivotLink;
use crate::pages::navigation::SEARCH;
use crate::related::{RelatedObject, RelatedObjects, find_objects_related_to_view};

/// Maximum number of reasons shown in a table row.
const REASONS_MAX: usize = 4;

/// A graph, a time line, and a table with the reasons. It is written into a template as `{{ related }}`.
#[derive(Template)]
#[template(path = "pivot/related.html")]
pub struct RelatedObjectsCard {
    page: Page,
    answer: RelatedObjects,
    graph: RelatedGraph,
    time_line: ReportChart,
}

impl HtmlSafe for RelatedObjectsCard {}

impl RelatedObjectsCard {
    /// Builds the card for an object that the viewer has opened. Blocks.
    pub fn new(viewer: &Viewer, reader: &Reader<'_>, object: &AuthorisedView) -> Result<Self, PageError> {
        let page = viewer.new_page(SEARCH, "");
        let answer = find_objects_related_to_view(viewer.context(), reader, object)?;
        Ok(Self { graph: RelatedGraph::new(&page, &answer), time_line: ReportChart::new(&answer), page, answer })
    }

    fn build_shared_feature_links(&self, hit: &RelatedObject) -> Vec<PivotLink> {
        hit.iter_non_technique_reasons().take(REASONS_MAX).map(|reason| PivotLink::new(&self.page, reason)).collect()
    }

    fn count_omitted_shared_features(hit: &RelatedObject) -> usize {
        (hit.shared_values + hit.shared_names).saturating_sub(REASONS_MAX)
    }
}
