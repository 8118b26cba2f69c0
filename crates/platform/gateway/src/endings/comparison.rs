//! Compares what a client was served from one document with what it sees now.

use cresset_hub::access::Reader;
use cresset_hub::tables::Table;
use cresset_interop::in_seconds;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use jiff::Timestamp;

use super::rows::{CopyHead, CopyRows, DocumentState, ElementRow, ROWS_PAGE, Writes, next_version, put};
use super::types::{CurrentView, Location, Notice, ServedElement};

/// Brings the rows of one copy up to date. Its caller holds the copy's lock.
pub(super) struct Comparison<'a> {
    pub(super) reader: &'a Reader<'a>,
    pub(super) rows: &'a CopyRows,
    pub(super) head: CopyHead,
    pub(super) view: &'a mut dyn CurrentView,
}

/// The differences in one document that are not committed yet.
struct Differences {
    document: ObjectUuid,
    /// The time of the version that was served.
    served_time: u64,
    /// Whether elements that end now keep their rows.
    watches_ended: bool,
    /// Whether policy hides a part of the document. Elements that have ended earlier may be in it, so they keep their rows.
    is_restricted: bool,
    is_withdrawn: bool,
    has_rows: bool,
    writes: Writes,
    notices: Vec<Notice>,
}

impl Comparison<'_> {
    /// Writes a notice for each difference. The document's state is written last, so an interrupted comparison is repeated.
    pub(super) fn compare_document(&mut self, document: &ObjectUuid) -> Result<(), StoreError> {
        let key = self.rows.document_key(document);
        let Some(earlier) = self.rows.load::<DocumentState>(&key)? else { return Ok(()) };
        let handle = self.reader.current_handle(document)?;
        let state = DocumentState::load(self.reader, handle.as_ref())?;
        if handle.is_some() && state == earlier {
            return Ok(());
        }

        // What returns with a new version is served with that. Nothing else would announce what returns with the account's rights.
        let visible = if state.grant.is_some() { handle.as_ref() } else { None };
        let grant = match visible {
            Some(handle) => self.reader.resolve_visibility(handle)?.grant(),
            None => None,
        };
        let is_restricted = grant.as_ref().is_some_and(|grant| !grant.shows_all_unchanged());

        // Watching all that a feed drops would add rows without end.
        let may_be_hidden = grant.is_none_or(|grant| is_restricted && !grant.is_feed_edition());
        let watches_ended = handle.is_some() && (may_be_hidden || state.version == earlier.version);
        let mut found = Differences {
            document: *document,
            served_time: earlier.version.map_or(0, |(version, _)| in_seconds(version.0).saturating_mul(1_000_000)),
            watches_ended,
            is_restricted,
            is_withdrawn: handle.is_none() && self.is_withdrawn(document, &earlier)?,
            has_rows: false,
            writes: Vec::new(),
            notices: Vec::new(),
        };

        let prefix = self.rows.element_prefix(document);
        let mut from = String::new();
        loop {
            let page = self.rows.table.read_range(&prefix, &from, ROWS_PAGE)?;
            let Some((last, _)) = page.last() else { break };
            from = format!("{last}-");

            let served = page
                .iter()
                .map(|(_, row)| Table::ClientCopies.decode_cbor(row))
                .collect::<Result<Vec<ElementRow>, _>>()?;
            let elements = Vec::from_iter(served.iter().map(|row| row.element.clone()));
            let locations = self.view.locate(document, visible, &elements)?;
            // A cancelled reader finds nothing, which must not count as an end.
            if self.reader.is_cancelled() {
                return Ok(());
            }

            for (((digest, _), row), location) in page.iter().zip(served).zip(locations) {
                match location {
                    Some(location) => self.note_present(digest, row, location, &mut found)?,
                    None => self.note_absent(digest, row, &mut found),
                }
            }
            if found.writes.len() >= ROWS_PAGE {
                put(&mut found.writes, key.clone(), &DocumentState { is_stale: true, ..earlier });
                self.commit(&mut found)?;
            }
        }

        if found.has_rows {
            put(&mut found.writes, key, &state);
        } else {
            found.writes.push((key, None));
        }
        self.commit(&mut found)
    }

    fn is_withdrawn(&self, document: &ObjectUuid, served: &DocumentState) -> Result<bool, StoreError> {
        let Some(newest) = self.reader.list_version_handles(document)?.pop() else { return Ok(false) };
        // A quarantine can leave only older versions, which were destroyed as outdated.
        let is_older = served.version.is_some_and(|(version, _)| newest.object.version < version);
        let is_pruned = self.reader.last_pruned_version(document)? >= Some(newest.object.version);
        Ok(newest.is_withdrawn && !is_older && !is_pruned && !self.reader.is_superseded(&newest)?)
    }

    fn note_absent(&self, digest: &str, row: ElementRow, found: &mut Differences) {
        if !row.is_ended {
            found.notices.push(build_notice(found, &row.element));
        }

        let key = self.rows.element_prefix(&found.document) + digest;
        let is_watched = found.watches_ended || (row.is_ended && found.is_restricted);
        found.has_rows |= is_watched;
        if !is_watched {
            found.writes.push((key, None));
        } else if !row.is_ended {
            put(&mut found.writes, key, &ElementRow { is_ended: true, ..row });
        }
    }

    fn note_present(
        &self,
        digest: &str,
        row: ElementRow,
        location: Location,
        found: &mut Differences,
    ) -> Result<(), StoreError> {
        let has_moved = location.document != found.document;
        let client_has_later_version = row.is_ended || location.version < row.element.version;
        found.has_rows |= !has_moved;
        if !has_moved && !client_has_later_version {
            return Ok(());
        }

        let mut notice = Notice { document: location.document, is_ended: false, ..build_notice(found, &row.element) };
        if !client_has_later_version {
            notice.element.version = 0;
        }
        found.notices.push(notice);

        if has_moved {
            found.writes.push((self.rows.element_prefix(&found.document) + digest, None));
            let key = self.rows.document_key(&location.document);
            if self.rows.table.get(&key)?.is_none() {
                put(&mut found.writes, key, &DocumentState::default());
            }
        }

        let row = ElementRow { element: ServedElement { version: location.version, ..row.element }, is_ended: false };
        put(&mut found.writes, self.rows.element_prefix(&location.document) + digest, &row);
        Ok(())
    }

    /// Gives the notices their times, and commits them with the other writes. Each replaces the earlier notice of its id.
    fn commit(&mut self, found: &mut Differences) -> Result<(), StoreError> {
        let mut writes = std::mem::take(&mut found.writes);
        if found.notices.is_empty() {
            return self.rows.commit(writes);
        }

        let count = found.notices.len() as u64;
        let mut at = self.view.reserve_times(count)?.saturating_sub(count).max(self.head.last_notice);
        let digests = Vec::from_iter(found.notices.iter().map(|notice| self.head.digest_id(&notice.element.id)));
        let _prefetch = self.rows.table.prefetch(digests.iter().map(|digest| self.rows.latest_key(digest)));

        for (mut notice, digest) in found.notices.drain(..).zip(&digests) {
            if let Some(earlier) = self.rows.find_notice(digest)? {
                writes.push((self.rows.notice_key(earlier.at), None));
                notice.element.version = notice.element.version.max(next_version(earlier.element.version));
            }

            at = at.saturating_add(1);
            put(&mut writes, self.rows.notice_key(at), &Notice { at, ..notice });
            put(&mut writes, self.rows.latest_key(digest), &at);
        }

        self.head.last_notice = at;
        put(&mut writes, self.rows.head_key.clone(), &self.head);
        self.rows.commit(writes)
    }
}

/// An ending that has no place in the order yet. Its version is later than the served one, even if that is dated ahead.
fn build_notice(found: &Differences, served: &ServedElement) -> Notice {
    let noticed = u64::try_from(Timestamp::now().as_microsecond()).unwrap_or_default();
    let version = if served.version == 0 { found.served_time } else { served.version };
    let element = ServedElement { version: next_version(version.max(noticed)), ..served.clone() };
    Notice { at: 0, noticed, document: found.document, element, is_ended: true, is_final: found.is_withdrawn }
}
