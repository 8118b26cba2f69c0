//! The event index: queries for the hub's indexes, entries from stored extracts, and the entity tags of lists.

use std::collections::BTreeSet;

use cresset_hub::access::{Extract, ExtractKind, Extracted, ObjectHandle, Query, RowWriter, SearchTerm, Visibility};
use cresset_interop::Formats;
use cresset_interop::convert::to_misp;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::{EventName, ServerContext};
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
use cresset_interop::words::NormalisedWords;
use cresset_misp_events::{IndexEntry, IndexFeature, IndexPart, IndexSelection, SearchCriteria};
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::EventReader;
use super::events::CachedEtag;
use super::view::log_rebuild_error;
use crate::ids::{host_organisation, member_organisation};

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
    pub(crate) fn for_each_index_entry<E: From<StoreError>>(
        &self,
        selection: &IndexSelection,
        mut visit: impl FnMut(&ObjectHandle, IndexEntry) -> Result<(), E>,
    ) -> Result<(), E> {
        self.scan_index_entries(&self.build_query(selection)?, |handle, line| {
            line.map_or(Ok(()), |line| visit(handle, line))
        })
    }

    /// Visits each event that may match a query with its [`Self::load_index_entry`], in UUID order.
    pub(crate) fn scan_index_entries<E: From<StoreError>>(
        &self,
        query: &Query,
        mut visit: impl FnMut(&ObjectHandle, Option<IndexEntry>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.scan_current_versions_in_batches(query)
            .try_for_each(|handles| self.visit_index_batch(&handles?, &mut visit))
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
        mut visit: impl FnMut(&ObjectHandle, Option<IndexEntry>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.events.ids.register(&Vec::from_iter(handles.iter().map(|handle| handle.object.uuid)));
        for (handle, found) in handles.iter().zip(self.objects.read_extracts::<IndexExtract>(handles)?) {
            visit(handle, found?.and_then(|found| self.build_index_entry(handle, found)))?;
        }
        Ok(())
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

impl EventReader<'_> {
    /// Builds a query that returns at least every published event whose visible parts match `selection`.
    pub(crate) fn build_query(&self, selection: &IndexSelection) -> Result<Query, StoreError> {
        Ok(Query {
            terms: selection
                .required
                .iter()
                .map(|features| self.build_term_group(features))
                .collect::<Result<_, _>>()?,
            stored: selection.stored_from.map_or(0, |from| from.0)..=selection.stored_to.map_or(u64::MAX, |to| to.0),
            modified_since: selection.modified_from.map_or(0, |from| from.0),
            ..Query::default()
        })
    }

    /// Lists the search terms of which an event has at least one if it has any of `features`.
    fn build_term_group(&self, features: &BTreeSet<IndexFeature>) -> Result<Vec<SearchTerm>, StoreError> {
        let mut group = self.to_search_terms(features)?;

        // Local tags are not indexed, so add their events by UUID.
        let is_wanted = |tag: &String| features.contains(&IndexFeature::Tag(tag.to_lowercase()));
        if features.iter().any(|feature| matches!(feature, IndexFeature::Tag(_))) {
            let tagged = self.local_tags.iter().filter(|(_, tags)| tags.iter().any(is_wanted));
            group.extend(tagged.map(|(event, _)| SearchTerm::Element(*event)));
        }
        Ok(group)
    }

    /// Like [`Self::build_query`], for all filters of a search. Text filters use the word index.
    pub(crate) fn build_search_query(&self, criteria: &SearchCriteria) -> Result<Query, StoreError> {
        let mut query = self.build_query(&criteria.selection())?;
        for phrases in criteria.required_words() {
            // Local tags are not indexed, so add their events by UUID.
            let is_wanted = |tag: &String| phrases.iter().any(|phrase| NormalisedWords::of(tag).contain(phrase));
            let tagged = self.local_tags.iter().filter(|(_, tags)| tags.iter().any(is_wanted));
            let tagged = tagged.map(|(event, _)| SearchTerm::Element(*event));
            query.terms.push(phrases.iter().cloned().map(SearchTerm::Words).chain(tagged).collect());
        }
        Ok(query)
    }

    /// A reader that needs to open only the elements with the values or UUIDs that a search names.
    pub(crate) fn for_attribute_search(&self, criteria: &SearchCriteria) -> Result<Self, StoreError> {
        let Some(features) = criteria.attribute_features() else { return Ok(self.clone()) };
        Ok(self.with_element_filter(self.to_search_terms(&features)?))
    }

    fn to_search_terms<'f>(
        &self,
        features: impl IntoIterator<Item = &'f IndexFeature>,
    ) -> Result<Vec<SearchTerm>, StoreError> {
        let mut terms = Vec::new();
        for feature in features {
            terms.push(match feature.clone() {
                IndexFeature::Value(text) => SearchTerm::Exact(text),
                IndexFeature::Tag(name) => SearchTerm::Tag(name),
                IndexFeature::Tlp(tlp) => SearchTerm::Tlp(tlp),
                IndexFeature::Type(name) => SearchTerm::Type(name),
                IndexFeature::Element(name) => match self.events.ids.resolve(name)? {
                    EventName::Uuid(uuid) => SearchTerm::Element(uuid),
                    // A number that was never served names nothing.
                    EventName::Number(_) => continue,
                },
            });
        }
        Ok(terms)
    }

    /// Answers a conditional HTTP request for a list of events. Returns the list's `ETag`, and also the list unless
    /// `is_known` says that the client has that tag. Tags are cached, so that a client that polls an unchanged list
    /// does not cost a call of `build`. `request` is the cache key; pass `None` if the list depends on more than
    /// published events, sightings and local tags.
    pub(crate) fn build_list_with_etag<T: AsRef<str>, E: From<StoreError>>(
        &self,
        request: Option<&str>,
        is_known: impl Fn(&str) -> bool,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<ListWithEtag<T>, E> {
        // A MISP server's lists also depend on what it has fetched.
        let fetches = if self.server_formats.is_some() { self.load_last_fetch_token()? } else { Vec::new() };
        let key = request.map(|request| (self.account.id, domain::NATIVE.digest(&[request.as_bytes(), &fetches])));
        let cached = key.and_then(|key| self.events.etags.0.get(&key));
        let cached = cached.filter(|cached| is_known(&cached.etag) && cached.local_tags == self.local_tags);

        // The client's list is still good if nothing that it can see has changed since the tag was cached.
        let (checkpoint, changed) =
            self.objects.find_changes_since(cached.as_ref().map(|cached| &cached.checkpoint))?;
        let result = match (cached, changed) {
            (Some(cached), Some(changed)) if !self.may_affect_lists(&changed)? => {
                ListWithEtag { etag: cached.etag, list: None }
            }
            _ => {
                let list = build()?;
                let etag = compute_etag(list.as_ref());
                ListWithEtag { list: if is_known(&etag) { None } else { Some(list) }, etag }
            }
        };

        // The list of a cancelled request is incomplete.
        if let Some(key) = key
            && !self.is_cancelled()
        {
            let entry = CachedEtag { etag: result.etag.clone(), checkpoint, local_tags: self.local_tags.clone() };
            self.events.etags.0.insert(key, entry);
        }
        Ok(result)
    }

    /// Whether changes to these events can affect a list. A hidden event without earlier versions cannot.
    fn may_affect_lists(&self, changed: &BTreeSet<ObjectUuid>) -> Result<bool, StoreError> {
        for event in changed.iter().filter(|event| self.handles_kind_of_event(event)) {
            match self.list_versions_for_server(event)?.as_slice() {
                [] => {}
                [only] if !only.is_withdrawn && matches!(self.decide_visibility(only)?, Visibility::Hidden) => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }
}

/// The same length as MISP's entity tags, which are SHA-1 hashes.
const ETAG_BYTES: usize = 20;

/// A list with its entity tag, which is computed from the body so that hidden events cannot change it.
pub(crate) struct ListWithEtag<T> {
    pub(crate) etag: String,
    /// `None` if the client has it already.
    pub(crate) list: Option<T>,
}

fn compute_etag(body: &str) -> String {
    let digest = domain::NATIVE.digest(&[b"index", body.as_bytes()]);
    format!("\"{}\"", HEXLOWER.encode(digest.get(..ETAG_BYTES).unwrap_or_default()))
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
