//! The endings and returns that a page has yet to merge with the documents.

use std::collections::VecDeque;

use cresset_gateway::endings::{ClientCopy, Notice};
use cresset_provenance::StoreError;

use super::filter::TaxiiFilter;
use crate::time::UnixMicros;

const NOTICES_PAGE: usize = 256;

pub(super) struct PendingNotices<'c> {
    /// Nothing later is served, because a concurrent request of the account may still put notices before it.
    pub(super) horizon: UnixMicros,
    loaded: VecDeque<Notice>,
    /// Where more may be loaded, and after which time.
    rest: Option<(&'c ClientCopy<'c>, u64)>,
}

impl<'c> PendingNotices<'c> {
    pub(super) fn none() -> Self {
        Self { horizon: UnixMicros(u64::MAX), loaded: VecDeque::new(), rest: None }
    }

    pub(super) fn new(
        copy: &'c ClientCopy<'c>,
        filter: &TaxiiFilter,
        after: UnixMicros,
        horizon: UnixMicros,
    ) -> Result<Self, StoreError> {
        let mut named = Vec::new();
        for id in &filter.ids {
            named.extend(copy.find_notice(id)?.filter(|notice| notice.at > after.0));
        }
        named.sort_unstable_by_key(|notice| notice.at);
        Ok(Self { horizon, loaded: named.into(), rest: filter.ids.is_empty().then_some((copy, after.0)) })
    }

    /// The next notice, unless it is later than `time`.
    pub(super) fn take_next_until(&mut self, time: UnixMicros) -> Result<Option<Notice>, StoreError> {
        if self.loaded.is_empty()
            && let Some((copy, after)) = self.rest
        {
            self.loaded = copy.load_notices_after(after, NOTICES_PAGE)?.into();
            self.rest = self.loaded.back().map(|last| (copy, last.at));
        }
        Ok(self.loaded.pop_front_if(|notice| notice.at <= time.min(self.horizon).0))
    }
}
