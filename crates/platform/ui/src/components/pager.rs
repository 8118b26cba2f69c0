//! Paging through a long list.

use std::ops::Range;

use crate::frame::FormFields;

const UNITS_PER_PAGE: usize = 100;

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
    pub fn new(request: &FormFields, total: usize, is_opened: bool) -> Self {
        Self::with_page_size(request, total, UNITS_PER_PAGE, is_opened)
    }

    /// Like `new`, with a custom page size.
    pub fn with_page_size(request: &FormFields, total: usize, per_page: usize, is_opened: bool) -> Self {
        let pages = total.div_ceil(per_page).max(1);
        let page = request.text("page").parse().unwrap_or(1usize).clamp(1, pages);
        Self { page, pages, total, is_opened, filter: String::new(), per_page }
    }

    /// The positions of the items on this page.
    pub fn range(&self) -> Range<usize> {
        (self.page - 1) * self.per_page..(self.page * self.per_page).min(self.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_page_number_gives_a_page() {
        let range =
            |page: &str, total| Pager::new(&FormFields::default().with_value("page", page), total, false).range();
        assert_eq!([range("", 250), range("0", 250), range("2", 250)], [0..100, 0..100, 100..200]);
        assert_eq!([range("9", 250), range("-1", 0)], [200..250, 0..0]);
    }
}
