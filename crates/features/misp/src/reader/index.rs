//! Entries of the event index, from stored extracts.

use std::ops::ControlFlow;

use cresset_hub::access::{Extract, ExtractKind, Extracted, ObjectHandle, Query, RowWriter, ScanStep};
use cresset_interop::Formats;
use cresset_interop::convert::to_misp;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::{IndexEntry, IndexPart, IndexSelection, ServerContext};
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::EventReader;
use super::view::log_rebuild_error;
use crate::organisations::{host_organisation, member_organisation};

/// Events whose entries are read together.
const BATCH: usize = 256;

/// An event's index entry, without what depends on the roster or the caller. An object of another format has one only if it has
/// an indicator.
pub(crate) struct IndexExtract;

impl Extract for IndexExtract {
    const KIND: ExtractKind = ExtractKind::MispIndex;
    const REVISION: u8 = 2;
    const USES_ALL_UNITS: bool = true;
    type Row = IndexPart;

    fn covers_media_type(media_type: &str) -> bool {
        media_type != SIGHTINGS_MEDIA_TYPE
    }

    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, IndexPart>) {
        let event = match view.share().media_type == MISP_MEDIA_TYPE {
            true => Ok(Some(view.clone())),
            false => to_misp(formats, view).map(|event| event.map(|event| event.view)),
        };
        let parts = event.and_then(|event| event.map_or(Ok(Vec::new()), IndexEntry::parts_of));
        let parts = parts.map_err(|error| log_rebuild_error(&view.share().uuid, error));
        parts.unwrap_or_default().iter().for_each(|part| rows.push(0, part));
    }
}

impl<'a> EventReader<'a> {
    /// Visits the index entry of each visible event that may match `selection`, in UUID order.
    pub(crate) fn for_each_index_entry(
        &self,
        selection: &IndexSelection,
        visit: &mut dyn FnMut(&ObjectHandle, IndexEntry) -> ScanStep,
    ) -> Result<(), StoreError> {
        self.scan_index_entries(&self.build_query(selection)?, |handle, line| {
            line.map_or(Ok(ControlFlow::Continue(())), |line| visit(handle, line))
        })
    }

    /// Visits each event that may match a query with its [`Self::load_index_entry`], in UUID order.
    pub(crate) fn scan_index_entries<E: From<StoreError>>(
        &self,
        query: &Query,
        mut visit: impl FnMut(&ObjectHandle, Option<IndexEntry>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        for handles in self.scan_current_versions_in_batches(query) {
            if self.visit_index_batch::<E>(&handles?, &mut visit)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// [`Self::scan_current_versions`] in batches for [`Self::visit_index_batch`].
    pub(crate) fn scan_current_versions_in_batches(
        &self,
        query: &Query,
    ) -> impl Iterator<Item = Result<Vec<ObjectHandle>, StoreError>> + use<'_, 'a> {
        let mut scan = self.scan_current_versions(query).fuse();
        std::iter::from_fn(move || {
            let handles = scan.by_ref().take(BATCH).collect::<Result<Vec<_>, StoreError>>();
            Some(handles).filter(|handles| !handles.as_ref().is_ok_and(Vec::is_empty))
        })
    }

    /// Visits each of some events with its [`Self::load_index_entry`], with a few reads of the store for all.
    pub(crate) fn visit_index_batch<E: From<StoreError>>(
        &self,
        handles: &[ObjectHandle],
        mut visit: impl FnMut(&ObjectHandle, Option<IndexEntry>) -> Result<ControlFlow<()>, E>,
    ) -> Result<ControlFlow<()>, E> {
        self.events.ids.register(&Vec::from_iter(handles.iter().map(|handle| handle.object.uuid)));
        for (handle, found) in handles.iter().zip(self.objects.read_extracts::<IndexExtract>(handles)?) {
            let line = found?.and_then(|found| self.build_index_entry(handle, found));
            if visit(handle, line)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The event's entry in `/events/index`, with local tags; `None` if the event is hidden or unreadable.
    pub(crate) fn load_index_entry(&self, handle: &ObjectHandle) -> Result<Option<IndexEntry>, StoreError> {
        let Some(found) = self.objects.read_extract::<IndexExtract>(handle)? else { return Ok(None) };
        self.events.ids.register(&[handle.object.uuid]);
        Ok(self.build_index_entry(handle, found))
    }

    /// The event's numeric id must be registered.
    fn build_index_entry(&self, handle: &ObjectHandle, found: Extracted<IndexPart>) -> Option<IndexEntry> {
        if !self.serves_format(handle) {
            return None;
        }

        let uuid = &handle.object.uuid;
        let host = host_organisation(&self.events.hub);
        let creator =
            if found.grant.is_anonymous() { None } else { member_organisation(&self.events.hub, &handle.origin) };
        let published = self.find_publish_time(handle);
        let context = ServerContext { host: &host, creator: creator.as_ref().unwrap_or(&host), published };

        let mut line = IndexEntry::from_parts(found.rows, uuid, self.events.ids.numbering().number_of(uuid), context)?;
        if let Some(time) = self.find_arrival_time(uuid) {
            line = line.with_timestamp(time.0);
        }
        Some(match self.local_tags.contains_key(uuid) {
            true => line.with_local_tags(self.local_tags_of(uuid)),
            false => line,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cresset_gateway::HubFeature;
    use cresset_gateway::accounts::AccountKind;
    use cresset_gateway::fixture::TestGateway;

    use crate::MispGateway;
    use crate::contributions::Contributions;

    #[tokio::test(flavor = "multi_thread")]
    async fn index_and_manifest_from_extracts_equal_those_from_objects_under_each_policy() {
        let mut hub = TestGateway::start().await;
        let context = hub.context.clone();
        let queue = context.storage.contribution_queue();
        let contributions = Arc::new(Contributions::new(context.hub.clone(), context.publisher.clone(), queue));
        let gateway = Arc::new(MispGateway::open(&context, contributions, hub.directory(), None, Vec::new()).unwrap());
        hub.mount(gateway.clone());
        // Accounts that cannot write have arrival times, which move with each policy.
        let rights = [cresset_gateway::fixture::TestPermission::Contributes];
        let keys = [AccountKind::Person, AccountKind::Constituent].map(|kind| hub.account(kind, &rights));
        hub.publish_mixed_markings().await;
        let mut rounds = [Vec::new(), Vec::new()];
        for lists in &mut rounds {
            for policy in TestGateway::READ_POLICIES {
                hub.adopt_policy(policy);
                for key in &keys {
                    lists.push(hub.get(key, "/events/index").await.text());
                    lists.push(hub.get(key, "/feed/manifest.json").await.text());
                }
            }
            cresset_tasks::block_in_place(|| context.access.store_missing_extracts(&gateway.extractors())).unwrap();
        }
        assert_eq!(rounds[0], rounds[1]);
        assert!(rounds[0].iter().all(|list| list.contains("Event 1")), "{:?}", rounds[0]);
    }
}
