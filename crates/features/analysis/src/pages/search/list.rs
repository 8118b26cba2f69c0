//! A pasted list as a table of known and unknown values.

use askama::Template;
use cresset_ui::{FormFields, Page, PageResult, Viewer, render_with_status};

use super::form::{add_field_error, build_export_response, parse_export_format, run_query};
use crate::lookup::{LookupRequest, LookupRow, LookupTable, look_up_values};
use crate::pages::navigation::SEARCH;

const ROWS: usize = 50;

#[derive(Template)]
#[template(path = "search/list.html")]
struct ListPage {
    page: Page,
    form: FormFields,
    is_cleared: bool,
    table: Option<LookupResultsPage>,
}

struct LookupResultsPage {
    rows: Vec<LookupRow>,
    /// `all`, `known` or `unknown`.
    filter: &'static str,
    known: usize,
    total: usize,
    /// The page number, starting at 1.
    number: usize,
    pages: usize,
    is_incomplete: bool,
}

pub(super) async fn handle_lookup(viewer: Viewer, mut form: FormFields) -> PageResult {
    let request =
        LookupRequest { text: form.raw("values").to_owned(), export: parse_export_format(&form), values: Vec::new() };
    let found = run_query(&viewer, &form, move |context, reader| look_up_values(context, reader, &request)).await?;
    let found = found.map_err(|fault| add_field_error(&mut form, "values", &fault)).ok();
    if let (Some(found), Some(export)) = (&found, parse_export_format(&form)) {
        return build_export_response(found, export, LookupTable::to_csv);
    }
    let page = viewer.new_page(SEARCH, "Search");
    let table = found.map(|found| LookupResultsPage::new(found, form.text("show")));
    render_with_status(form.status(), &ListPage { page, is_cleared: viewer.account.cleared, table, form })
}

impl LookupResultsPage {
    /// `show` is a filter and a page, as in `known-2`.
    fn new(LookupTable { mut values, incomplete }: LookupTable, show: &str) -> Self {
        let known = values.iter().filter(|row| row.is_known()).count();
        let total = values.len();
        let (filter, number) = show.split_once('-').unwrap_or((show, ""));
        let filter = ["known", "unknown"].into_iter().find(|name| *name == filter).unwrap_or("all");
        values.retain(|row| filter == "all" || row.is_known() == (filter == "known"));
        values.sort_by_key(|row| !row.is_known());
        let pages = values.len().div_ceil(ROWS).max(1);
        let number = number.parse().unwrap_or(1).clamp(1, pages);
        let rows = values.into_iter().skip((number - 1) * ROWS).take(ROWS).collect();
        Self { rows, filter, known, total, number, pages, is_incomplete: incomplete }
    }

    fn filter_options(&self) -> [(&'static str, &'static str, usize); 3] {
        [("all", "All", self.total), ("known", "Known", self.known), ("unknown", "Unknown", self.total - self.known)]
    }

    fn is_filtered_by(&self, filter: &str) -> bool {
        self.filter == filter
    }
}
