//! Splits what is long into numbered pages, or into tabs. Each tab has an address below that of its page.

use std::ops::Range;

use askama::Template;
use askama::filters::HtmlSafe;

use crate::frame::{FormFields, Page, PageError};

/// Pagination state. Templates that include `ui/pager.html` keep it in a field named `pager`.
#[derive(Clone)]
pub struct Pager {
    /// The current page, starting at 1.
    pub page: usize,
    /// The number of pages, at least 1.
    pub pages: usize,
    /// The number of items on all pages.
    pub total: usize,
    /// Whether the page shows opened TLP:RED. Paging then uses POST, so that a link can never open TLP:RED.
    pub is_opened: bool,
    /// The encrypted filter of the list, which every page keeps; empty if there is none.
    pub filter: String,
    per_page: usize,
}

impl Pager {
    /// Selects the requested page, clamped to the valid range.
    pub fn new(request: &FormFields, total: usize, per_page: usize, is_opened: bool) -> Self {
        let pages = total.div_ceil(per_page).max(1);
        let page = request.text("page").parse().unwrap_or(1usize).clamp(1, pages);
        Self { page, pages, total, is_opened, filter: String::new(), per_page }
    }

    /// The positions of the items on this page.
    pub fn range(&self) -> Range<usize> {
        (self.page - 1) * self.per_page..(self.page * self.per_page).min(self.total)
    }
}

/// A part of the page of an object, an actor or a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tab {
    /// What it is.
    Overview,
    /// The table of its indicators.
    Indicators,
    /// What it is connected with.
    Related,
    /// What people have written about it.
    Notes,
}

impl Tab {
    /// Reads the parameters of the routes `/PAGE/{id}` and `/PAGE/{id}/{tab}`.
    pub fn parse_path(parameters: &[String]) -> Result<(&str, Self), PageError> {
        let (id, rest) = parameters.split_first().ok_or_else(PageError::not_found)?;
        let tab = match rest.first().map(String::as_str) {
            None => Self::Overview,
            Some("indicators") => Self::Indicators,
            Some("related") => Self::Related,
            Some("notes") => Self::Notes,
            Some(_) => return Err(PageError::not_found()),
        };
        Ok((id, tab))
    }

    /// The path of this tab of the page at `base`.
    pub fn path(self, base: &str) -> String {
        if self == Self::Overview { base.to_owned() } else { format!("{base}/{}", self.label().to_lowercase()) }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Overview => "Overview",
            Self::Indicators => "Indicators",
            Self::Related => "Related",
            Self::Notes => "Notes",
        }
    }
}

/// The row of tabs under a page's heading.
#[derive(Template)]
#[template(path = "ui/tabs.html")]
pub struct PageTabs {
    base: String,
    current: Tab,
    /// Each tab with the number of its items, if that is known.
    tabs: Vec<(Tab, Option<usize>)>,
    /// The CSRF token, if the tabs are buttons.
    token: Option<String>,
}

impl HtmlSafe for PageTabs {}

impl PageTabs {
    /// The tabs of the page at `base`, at first only the overview.
    pub fn new(base: impl Into<String>, current: Tab) -> Self {
        Self { base: base.into(), current, tabs: vec![(Tab::Overview, None)], token: None }
    }

    pub fn add(&mut self, tab: Tab, count: Option<usize>) {
        self.tabs.push((tab, count));
    }

    /// Keeps TLP:RED open between the tabs. They then use POST, so that a link can never open it.
    pub fn keep_red_open(&mut self, page: &Page) {
        self.token = Some(page.token.clone());
    }

    /// The path, label, count and state of each tab.
    fn list_links(&self) -> Vec<(String, &'static str, Option<usize>, bool)> {
        self.tabs.iter().map(|(tab, count)| (tab.path(&self.base), tab.label(), *count, *tab == self.current)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_page_number_gives_a_page() {
        let range =
            |page: &str, total| Pager::new(&FormFields::default().with_value("page", page), total, 100, false).range();
        assert_eq!([range("", 250), range("0", 250), range("2", 250)], [0..100, 0..100, 100..200]);
        assert_eq!([range("9", 250), range("-1", 0)], [200..250, 0..0]);
    }
}
