//! Writes a supersession to the log and the journal.

use cresset_protocol::ids::NodeHash;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_provenance::{AppendResponse, NewLeaf, Store, StoreError};

use crate::catalog::ownership::load_own_versions;
use crate::catalog::superseded::{self, SupersededScope};
use crate::catalog::views::ReleasedView;
use crate::log::{is_durable, supersession};
use crate::publish::{PlannedPublish, Publisher};
use crate::tables;

/// The most views that are superseded in the append of their successor. A feed may have more; the older ones follow at once.
const VIEWS_WITH_VERSION_MAX: usize = 512;

/// The views in a scope that are not yet superseded or withdrawn, newest first.
pub(crate) fn find_views_to_supersede(
    service: &Publisher,
    scope: &SupersededScope,
) -> Result<Vec<ReleasedView>, StoreError> {
    let mut copies = load_own_versions(&service.catalog, &scope.uuid)?;
    copies.retain(|copy| copy.object.version <= scope.here);
    if let Some(logged) = SupersededScope::load_logged(&service.store, &service.log.id, &scope.uuid)?
        && logged.here <= scope.here
    {
        copies.retain(|copy| scope.supersedes_version_more_widely(&logged, copy.object.version));
    }

    let mut views = Vec::new();
    for view in service.catalog.load_views_of_copies(&copies)?.into_iter().rev() {
        if scope.requires_leaf_for_view(&view) && !has_supersession_or_withdrawal(&service.store, &view.leaf.leaf)? {
            views.push(view);
        }
    }
    Ok(views)
}

fn has_supersession_or_withdrawal(store: &Store, view: &NodeHash) -> Result<bool, StoreError> {
    // A restore loses the idempotency keys, but the log is read again.
    if superseded::is_superseded_or_withdrawn(store, view)?
        || store.published_leaf(&supersession::idempotency_key(view))?.is_some()
    {
        return Ok(true);
    }

    for class in WithdrawReason::ALL {
        if store.publish_state(&supersession::withdrawal_idempotency_key(view, class))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The leaves that supersede these views, except those that already wait in the writer's queue.
pub(crate) fn build_supersession_leaves(
    service: &Publisher,
    views: &[ReleasedView],
) -> Result<Vec<NewLeaf>, StoreError> {
    let maker = service.log.leaf_maker(true);
    let mut leaves = Vec::new();
    for view in views {
        if service.store.publish_state(&supersession::idempotency_key(&view.leaf.leaf))?.is_none() {
            leaves.extend(supersession::build_leaf(&service.store, &maker, &view.leaf)?);
        }
    }
    Ok(leaves)
}

/// The leaves to append together with a version, so that no crash or restore can separate them from it.
pub(crate) fn build_supersession_leaves_for_plan(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<Vec<NewLeaf>, StoreError> {
    let newest =
        planned.superseded.as_ref().and_then(|superseded| superseded.views.chunks(VIEWS_WITH_VERSION_MAX).next());
    build_supersession_leaves(service, newest.unwrap_or_default())
}

/// Records that a newly logged version ends earlier, more widely shared ones. The record goes to the journal, a
/// second copy that survives a restore, since the disk may be lost before any other hub has the log entries
/// (leaves). After a failure, it waits in [`Publisher::unjournaled`] for a retry.
pub(crate) fn journal_supersession(
    service: &Publisher,
    planned: &PlannedPublish,
    answer: &AppendResponse,
) -> Result<(), StoreError> {
    // There is nothing to record unless the version ends something, and the log writer has stored it.
    let Some(superseded) = &planned.superseded else { return Ok(()) };
    if !is_durable(answer) {
        return Ok(());
    }

    // Include an earlier decision about this object that could not be journaled.
    let mut unjournaled = service.unjournaled.lock();
    let mut scope = superseded.scope.clone();
    let waiting = unjournaled.remove(&scope.uuid);
    if let Some(waiting) = &waiting {
        scope.merge_earlier(waiting);
    }

    // The job is done only if the entries are signed, all fitted into the version's own append, and nothing was
    // left over. Otherwise a background task must finish it.
    let is_complete = matches!(answer, AppendResponse::Signed { .. })
        && superseded.views.len() <= VIEWS_WITH_VERSION_MAX
        && waiting.is_none();
    let leaves = if is_complete { Leaves::Signed } else { Leaves::Outstanding };

    let result = journal_superseded_scope(service, scope.clone(), leaves);
    if result.is_err() {
        // Keep it in memory, and wake that task to try again.
        unjournaled.insert(scope.uuid, scope);
        service.superseding.notify_one();
    }
    result
}

/// Journals the decisions for which [`journal_supersession`] has failed.
pub(crate) fn retry_journaling(service: &Publisher) -> Result<(), StoreError> {
    let mut unjournaled = service.unjournaled.lock();
    while let Some(waiting) = unjournaled.first_entry() {
        journal_superseded_scope(service, waiting.get().clone(), Leaves::Outstanding)?;
        waiting.remove();
    }
    Ok(())
}

/// The state of the leaves that a decision needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Leaves {
    Signed,
    Outstanding,
}

pub(super) fn journal_superseded_scope(
    service: &Publisher,
    mut scope: SupersededScope,
    leaves: Leaves,
) -> Result<(), StoreError> {
    let store = &service.store;
    let earlier = SupersededScope::load_decided(store, &scope.uuid)?;
    if let Some(earlier) = &earlier {
        scope.merge_earlier(earlier);
    }

    let is_finished =
        leaves == Leaves::Signed && earlier == SupersededScope::load_logged(store, &service.log.id, &scope.uuid)?;
    if is_finished {
        return tables::commit(store, [scope.build_decided_scope_row(), scope.build_logged_scope_row(&service.log.id)]);
    }

    tables::commit(store, [scope.build_decided_scope_row()])?;
    service.superseding.notify_one();
    Ok(())
}
