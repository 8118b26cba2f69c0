//! The tabs of a long page. Each has an address below that of the page.

use askama::Template;
use askama::filters::HtmlSafe;

use crate::frame::{Page, PageError};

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
