//! Fetches the custom clusters of a pulled event: the event itself has only their tags.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_interop::misp::server::{CustomCluster, Organisation, Revision};
use cresset_protocol::ids::ObjectUuid;

use super::server::MispServerClient;
use super::{ConnectorError, Result};

/// Maximum clusters fetched per event, tagged ones first. The rest remain plain tags.
const CLUSTERS_MAX: usize = 200;

/// Custom clusters by UUID; `None` for a cluster that is built into MISP or hidden from the hub's sync user.
type FetchedClusters = BTreeMap<ObjectUuid, Option<Arc<CustomCluster>>>;

/// Downloads the custom clusters (descriptions of threat actors, tools and the like) that a MISP event's tags refer
/// to, and returns its `document` with them embedded. Without this, other hubs would get only the tags. `creator`
/// applies to clusters that name none.
pub(super) async fn fetch_and_embed_clusters(
    server: &MispServerClient,
    mut document: Vec<u8>,
    creator: &Organisation,
) -> Result<Vec<u8>> {
    let mut fetched = FetchedClusters::new();

    // A fetched cluster may relate to further ones, so repeat until none is missing.
    loop {
        // Try to embed what we have. Parsing is slow, so the data moves to a blocking thread and back.
        let missing;
        (document, missing, fetched) = cresset_tasks::spawn_blocking(move || {
            let (document, missing) = embed_clusters_or_list_missing(document, &fetched);
            (document, missing, fetched)
        })
        .await
        .map_err(|_| ConnectorError::Stopped)?;
        if missing.is_empty() {
            return Ok(document);
        }

        // An unavailable cluster is recorded as `None`, so that it is not asked for again.
        for uuid in missing {
            fetched.insert(uuid, fetch_valid_cluster(server, uuid, creator).await?);
        }
    }
}

/// Downloads a cluster. Returns `None` if the server withholds it, or sends an invalid or different one.
async fn fetch_valid_cluster(
    server: &MispServerClient,
    uuid: ObjectUuid,
    creator: &Organisation,
) -> Result<Option<Arc<CustomCluster>>> {
    let cluster = server.fetch_cluster(&uuid).await?;
    let cluster = cluster.and_then(|cluster| CustomCluster::pushed(&cluster, creator, false).ok());
    Ok(cluster.filter(|cluster| cluster.uuid == uuid).map(Arc::new))
}

/// Embeds the fetched clusters, or returns the document unchanged with the UUIDs still to fetch. An invalid document is also
/// returned unchanged, for the parser to reject.
fn embed_clusters_or_list_missing(document: Vec<u8>, fetched: &FetchedClusters) -> (Vec<u8>, Vec<ObjectUuid>) {
    let missing = RefCell::new(BTreeSet::new());
    let mut revision = Revision::default();
    let find = |name: &str| {
        let in_tag = name.rsplit('"').nth(1);
        let uuid = ObjectUuid::parse_hyphenated(in_tag.unwrap_or(name)).ok()?;
        if !fetched.contains_key(&uuid) {
            missing.borrow_mut().insert(uuid);
        }
        fetched.get(&uuid)?.clone().filter(|cluster| in_tag.is_none() || cluster.tag == name)
    };

    let is_valid = revision.attach_clusters(&document, None, &find).is_ok();
    let missing: Vec<_> = missing.into_inner().into_iter().take(CLUSTERS_MAX.saturating_sub(fetched.len())).collect();
    match is_valid && missing.is_empty() && !revision.is_empty() {
        true => (revision.apply(&document).unwrap_or(document), missing),
        false => (document, missing),
    }
}
