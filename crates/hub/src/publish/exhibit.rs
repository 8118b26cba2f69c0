//! Selects what a hub's exhibit of one version holds (`protocol-spec/25-exhibits.md`).
//!
//! An own version is enclosed as its recipients got it. The local copy may have more, and so never is.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, LeafIndex, LogId};
use cresset_protocol::log::exhibit::EXHIBIT_BYTES_MAX;
use cresset_provenance::objects::ObjectRecord;

use super::Publisher;
use super::commit::patches::SentView;
use crate::catalog::history::load_history_releases;
use crate::catalog::ownership::{load_own_versions, load_release_table};
use crate::error::ServiceError;

/// RELEASE and PUBLISH leaves. One of the latter has its view, if this hub has that or can build it again.
pub type ExhibitLeaves = BTreeMap<(LogId, LeafIndex), Option<Vec<u8>>>;

/// Selects the leaves that prove a stored version. With `sent_to`, the views of all other hubs are left out.
pub fn select_leaves(
    service: &Publisher,
    record: &ObjectRecord,
    sent_to: Option<HubId>,
) -> Result<ExhibitLeaves, ServiceError> {
    if record.origin != service.me && sent_to.is_some() {
        let error = ServiceError::usage_error("only its publisher knows what another hub was sent");
        return Err(error.with_hint("leave out `--sent-to`, to prove this hub's copy"));
    }

    // A received copy lies at the leaf of its view, and so does one that a peer gave back after a restore.
    if record.origin != service.me || (record.header.is_some() && sent_to.is_none()) {
        let view = service.catalog.load_payload_if_readable(&record.object)?;
        return Ok([((record.object.log, record.object.index), view)].into());
    }

    let mut leaves = ExhibitLeaves::new();
    for copy in load_own_versions(&service.catalog, &record.object.uuid)? {
        if copy.object.version != record.object.version {
            continue;
        }
        for release in load_history_releases(&service.store, &copy)?.iter().chain([&copy]) {
            add_release(service, &copy, release, sent_to, &mut leaves)?;
        }
    }

    if leaves.is_empty() {
        let error = ServiceError::not_found("a record that this version was sent there");
        return Err(error.with_hint("without `--sent-to`, the exhibit shows who got it"));
    }
    Ok(leaves)
}

/// Adds a release of a local copy with its views, unless none of them went to `sent_to`.
fn add_release(
    service: &Publisher,
    copy: &ObjectRecord,
    release: &ObjectRecord,
    sent_to: Option<HubId>,
    leaves: &mut ExhibitLeaves,
) -> Result<(), ServiceError> {
    let Some(table) = load_release_table(&service.catalog, release)? else { return Ok(()) };

    let mut views = service.catalog.load_views_of_release(&release.object)?;
    views.retain(|view| sent_to.is_none_or(|hub| view.hubs.contains(&hub)));
    for view in views {
        let payload = match SentView::open(service, copy, &view, table.clone())? {
            Some(sent) => sent.rebuild_payload(service)?,
            None => None,
        };
        leaves.insert((view.leaf.log, view.leaf.index), payload);
        leaves.insert((release.object.log, release.object.index), None);

        if leaves.values().flatten().map(Vec::len).sum::<usize>() > EXHIBIT_BYTES_MAX {
            return Err(build_too_large_error());
        }
    }
    Ok(())
}

pub fn build_too_large_error() -> ServiceError {
    ServiceError::usage_error(format!("the exhibit would be longer than {EXHIBIT_BYTES_MAX} bytes"))
        .with_hint("enclose one view with `--sent-to HUB`, or prove the entry alone with `cresset log prove`")
}
