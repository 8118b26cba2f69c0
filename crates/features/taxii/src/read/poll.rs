//! A page as one account gets it: with what has ended or returned since it was served, and in its version of STIX.

use std::collections::{BTreeMap, HashMap};

use cresset_gateway::endings::{ClientCopy, CurrentView, Location, ServedElement};
use cresset_hub::access::ObjectHandle;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;

use super::Collection;
use super::copies::StixReadSession;
use super::document::{ServedStixObject, to_search_term};
use super::ending::{raise_version, to_served_element};
use super::filter::TaxiiFilter;
use super::page::{CollectionPage, PendingNotices};
use super::upgrade::upgrade_object;
use crate::time::UnixMicros;

impl StixReadSession<'_> {
    /// Builds a page for a client, and records that the client has it.
    pub(crate) fn serve_page(
        &mut self,
        collection: &Collection,
        filter: &TaxiiFilter,
    ) -> Result<CollectionPage, StoreError> {
        let copy = self.library.endings.open_copy(self.reader, &format!("taxii-{}", collection.alias));
        let internal = self.reader.for_internal_use();
        let mut view = CollectionView { session: StixReadSession::without_update(self.library, &internal), collection };
        let is_lookup = !filter.ids.is_empty() && filter.notices_after.is_none();
        let reconciled = if filter.is_next_page || is_lookup {
            copy.reconcile_known_changes(&mut view)
        } else {
            copy.reconcile(&mut view)
        };
        let horizon = match reconciled {
            // A later request finds the same endings, and dates them after this page.
            Err(error) if is_write_refused(&error) => self.library.timeline.reserve_dates(0)?,
            horizon => UnixMicros(horizon?),
        };

        // A full read has no earlier endings. Its later pages have those that happen meanwhile, or its cursor would pass them.
        let notices_after = match filter.notices_after {
            Some(time) => time,
            None => UnixMicros(copy.load_last_notice_time()?).min(horizon),
        };
        let notices = PendingNotices::new(&copy, filter, notices_after.max(filter.after), horizon)?;
        let mut page = self.build_page(collection, filter, notices)?;
        page.notices_after = notices_after;

        // A gateway process then repeats the request at the writer, and sends this page only if there is none.
        let returned = self.record_page(&copy, &page)?;
        replace_endings_by_returns(&mut page, &copy, &returned)?;
        if filter.upgrades_to_2_1 {
            for entry in &mut page.entries {
                if let Some(upgraded) = entry.object().and_then(upgrade_object) {
                    entry.replacement = Some(Box::new(upgraded));
                }
            }
        }
        Ok(page)
    }

    /// Returns the least version of each object that has had a notice.
    fn record_page(&self, copy: &ClientCopy<'_>, page: &CollectionPage) -> Result<HashMap<String, u64>, StoreError> {
        let mut by_document = BTreeMap::new();
        for stored in page.entries.iter().filter_map(|entry| entry.stored.as_ref()) {
            let slot = stored.holder.slot;
            let (_, elements) =
                by_document.entry(slot.document).or_insert_with(|| (stored.holder.handle.clone(), Vec::new()));
            elements.extend(stored.object().and_then(|object| to_served_element(object, !slot.is_stix)));
        }

        for (handle, elements) in by_document.values_mut() {
            // Of several versions of an id, the ledger keeps the last.
            elements.sort_by_key(|element| element.version);

            // Each edition dates all its values anew, though an id keeps its value. Recording that would rewrite every row.
            if self.reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.is_feed_edition()) {
                for element in elements {
                    element.version = 0;
                }
            }
        }
        copy.record_served_if_writable(&Vec::from_iter(by_document.into_values()))
    }
}

fn is_write_refused(error: &StoreError) -> bool {
    matches!(error, StoreError::Postgres(PostgresError::ReadOnly) | StoreError::DiskFull { .. })
}

/// Drops the endings of objects that the page also has, and makes those objects later than any ending that the client may have.
fn replace_endings_by_returns(
    page: &mut CollectionPage,
    copy: &ClientCopy<'_>,
    returned: &HashMap<String, u64>,
) -> Result<(), StoreError> {
    page.entries.retain(|entry| {
        entry.stored.is_some() || entry.object().is_some_and(|ending| !returned.contains_key(&*ending.id))
    });

    for entry in &mut page.entries {
        let Some(stored) = &entry.stored else { continue };
        let Some(object) = stored.object() else { continue };
        let Some(least) = returned.get(&*object.id) else { continue };

        let is_announced = copy.find_notice(&object.id)?.is_some_and(|notice| notice.at > page.notices_after.0);
        let newest = stored.document.find_versions(&object.id).next_back();
        if is_announced && newest.is_some_and(|(_, newest)| newest.time == object.time) {
            entry.replacement = raise_version(object, UnixMicros(*least), !stored.holder.slot.is_stix).map(Box::new);
        }
    }
    Ok(())
}

/// What an account sees of a collection now.
struct CollectionView<'a> {
    session: StixReadSession<'a>,
    collection: &'a Collection,
}

impl CurrentView for CollectionView<'_> {
    fn locate(
        &mut self,
        document: &ObjectUuid,
        visible: Option<&ObjectHandle>,
        elements: &[ServedElement],
    ) -> Result<Vec<Option<Location>>, StoreError> {
        let opened = match visible {
            Some(handle) => self.session.open_version(handle)?,
            None => None,
        };
        let find_here = |element: &ServedElement| {
            let (_, newest) = opened.as_ref()?.find_versions(&element.id).next_back()?;
            self.collection.includes(&newest.marking).then(|| to_location(*document, newest))
        };
        let mut locations = Vec::from_iter(elements.iter().map(find_here));

        // An object has not ended while another document has it. The index rules that out for most.
        let missing = Vec::from_iter(elements.iter().zip(&mut locations).filter(|(_, location)| location.is_none()));
        let terms = Vec::from_iter(missing.iter().map(|(element, _)| to_search_term(&element.id)));
        let candidates = self.session.library.access.find_candidates_per_term(&terms)?;
        for ((element, location), holders) in missing.into_iter().zip(candidates) {
            if holders.is_none_or(|holders| holders.iter().any(|other| other != document))
                && let Some(stored) = self.session.find_latest_copy(self.collection, &element.id)?
            {
                *location = stored.object().map(|object| to_location(stored.holder.slot.document, object));
            }
        }
        Ok(locations)
    }

    fn reserve_times(&mut self, count: u64) -> Result<u64, StoreError> {
        Ok(self.session.library.timeline.reserve_dates(count)?.0)
    }
}

fn to_location(document: ObjectUuid, object: &ServedStixObject) -> Location {
    Location { document, version: object.time.map_or(0, |time| UnixMicros::from(time).0) }
}
