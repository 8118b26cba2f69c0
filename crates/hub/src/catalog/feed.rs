//! The paging iterator over the change feed.

use std::marker::PhantomData;

use cresset_provenance::catalog::{Change, Cursor, Page};
use cresset_provenance::{Store, StoreError};

/// Reads the change feed in pages of type `P`, oldest change first.
///
/// As an iterator it yields at least one page, which may be empty, and ends after the last page or the first error.
#[must_use]
pub struct Feed<'a, P = Page<Change>> {
    store: &'a Store,
    position: Cursor,
    page_size: usize,
    mode: FeedReadMode,
    is_finished: bool,
    page_type: PhantomData<P>,
}

enum FeedReadMode {
    Forwards,
    WithNotices,
    Backwards,
    Removals,
}

impl<'a, P: From<Page<Change>>> Feed<'a, P> {
    pub(crate) fn new(store: &'a Store, position: Cursor, page_size: usize) -> Self {
        Self { store, position, page_size, mode: FeedReadMode::Forwards, is_finished: false, page_type: PhantomData }
    }

    /// Reads all changes before the position instead, newest first.
    pub fn newest_first(self) -> Self {
        Self { mode: FeedReadMode::Backwards, ..self }
    }

    /// Also reads what a quarantine has set aside, as withdrawn, and what its start or end has brought back, as stored.
    pub fn with_notices(self) -> Self {
        Self { mode: FeedReadMode::WithNotices, ..self }
    }

    /// Reads only the withdrawals and erasures after the position. Other changes count towards the page size, but cost little.
    pub fn only_removals(self) -> Self {
        Self { mode: FeedReadMode::Removals, ..self }
    }

    /// Reads one page, which is empty at the end of the feed.
    pub fn next_page(&mut self) -> Result<P, StoreError> {
        let page = match self.mode {
            FeedReadMode::Forwards => self.store.catalog.changes(self.position, self.page_size),
            FeedReadMode::WithNotices => self.store.catalog.changes_and_notices(self.position, self.page_size),
            FeedReadMode::Backwards => self.store.catalog.changes_before(self.position, self.page_size),
            FeedReadMode::Removals => self.store.catalog.removals(self.position, self.page_size),
        };
        self.is_finished = !page.as_ref().is_ok_and(|page| page.more);
        let page = page?;
        self.position = page.next;
        Ok(P::from(page))
    }
}

impl<P: From<Page<Change>>> Iterator for Feed<'_, P> {
    type Item = Result<P, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.is_finished).then(|| self.next_page())
    }
}
