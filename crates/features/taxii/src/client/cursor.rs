//! Tracks the position during one pass over a collection, from the stored time to the last page.
//!
//! Some servers order pages by insertion but report and filter by `created`. So while a server pages by `next`, the times of its pages
//! say nothing about the pages to come, and `added_after` moves only at the end.

use std::hash::{DefaultHasher, Hash, Hasher};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::remote::RemotePage;

/// Maximum objects and bytes per batch, unless a single page exceeds them.
const BATCH_OBJECTS_MAX: usize = 10_000;
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Where a poll resumes after a restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PollResumePoint {
    /// The server's token for the first page that is not stored.
    next: String,
    /// The latest `date_added` of the preceding pages.
    latest: Option<String>,
    /// When the server gave the token, in POSIX seconds.
    #[serde(default)]
    received: u64,
}

/// Pages that are published as one document, so that a report's marking also restricts its objects on other pages.
#[derive(Default)]
pub(super) struct PageBatch {
    pub(super) pages: Vec<Vec<u8>>,
    objects: usize,
    bytes: usize,
}

impl PageBatch {
    pub(super) fn has_room_for(&self, page: &RemotePage) -> bool {
        self.objects + page.objects <= BATCH_OBJECTS_MAX && self.bytes + page.body.len() <= BATCH_BYTES_MAX
    }
}

/// The request for the following page, and the pages that are not stored yet.
#[derive(Default)]
pub(super) struct PollCursor {
    pub(super) after: Option<Timestamp>,
    pub(super) next: Option<String>,
    /// Whether `next` differs from page to page. Other servers use one token for a session that moves on with each request.
    next_is_position: bool,
    latest: Option<Timestamp>,
    /// When the last page arrived, in POSIX seconds.
    pub(super) received: u64,
    /// A `date_added` that was skipped although the server may have more objects with that time.
    pub(super) gap: Option<Timestamp>,
    /// The hash of the previous page.
    previous: Option<u64>,
    pub(super) batch: PageBatch,
}

impl PollCursor {
    /// Continues at a position that [`Self::position`] gave.
    pub(super) fn from_position(added_after: Option<&str>, resume: Option<&PollResumePoint>) -> Self {
        Self {
            after: added_after.and_then(|time| time.parse().ok()),
            next: resume.map(|resume| resume.next.clone()),
            next_is_position: resume.is_some(),
            latest: resume.and_then(|resume| resume.latest.as_ref()?.parse().ok()),
            received: resume.map_or(0, |resume| resume.received),
            ..Self::default()
        }
    }

    /// The position to store once the batch is stored.
    pub(super) fn position(&self) -> (Option<String>, Option<PollResumePoint>) {
        let text = |time: Timestamp| format!("{time:.6}");
        let next = if self.next_is_position { self.next.clone() } else { None };
        let resume = next.map(|next| PollResumePoint { next, latest: self.latest.map(text), received: self.received });
        (self.after.map(text), resume)
    }

    /// Whether repeating the request returns the same page.
    pub(super) fn would_retry_return_same_page(&self) -> bool {
        self.next.is_none() || self.next_is_position
    }

    /// Adds a page from a TAXII server to the batch that awaits storing, and sets where the next request starts.
    /// Servers page either by an opaque token (`next`) or by time (`first` and `last` say when the page's objects
    /// were added). Returns whether there are more pages. Fails if the paging makes no progress, which would loop
    /// for ever.
    pub(super) fn add_page_and_advance(&mut self, page: RemotePage) -> Result<bool, &'static str> {
        let RemotePage { body, objects, more, next, first, last } = page;

        // If the server reuses one `next` token for all pages, a loop can only be detected by repeated content.
        let page_hash = hash_page(&body);
        if self.previous.replace(page_hash) == Some(page_hash) {
            return Err("the server sends the same page again and again");
        }

        self.batch.objects += objects;
        self.batch.bytes += body.len();
        self.batch.pages.push(body);
        self.latest = self.latest.max(last);

        if !more {
            // That was the last page. The next poll starts after the latest time seen.
            self.after = self.after.max(self.latest);
            self.next = None;
        } else if next.is_some() {
            // The server pages by token. One that never changes names a session, not a position from which we could
            // resume.
            self.next_is_position = self.next.is_some() && self.next != next;
            self.next = next;
        } else if last > self.after {
            // There is no token, so continue from the time at which this page ended.
            self.advance_by_time(first, last, objects);
        } else {
            return Err("the server has more objects, but sends neither `next` nor a later time");
        }

        Ok(more)
    }

    /// Moves past a page of a server that pages by time. `first` and `last` are the times of its objects.
    fn advance_by_time(&mut self, first: Option<Timestamp>, last: Option<Timestamp>, objects: usize) {
        // The next page may have more objects with the last timestamp, so overlap by 1 µs unless that repeats this page.
        let overlap = last.and_then(|last| last.checked_sub(SignedDuration::from_micros(1)).ok());
        let progresses = first.is_some() && first < last && overlap > self.after;
        self.after = if progresses { overlap } else { last };
        self.next = None;

        // If the whole page has one timestamp, further objects with that time cannot be requested.
        self.gap = if first == last && objects > 1 { last } else { None };
    }
}

fn hash_page(body: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    body.hash(&mut hasher);
    hasher.finish()
}
