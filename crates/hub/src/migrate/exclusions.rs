//! Derives exclusions from the statuses and rows of releases up to 0.5.0. No status is lifted, so what was not served stays so.

use cresset_protocol::ids::{LeafIndex, LogId, NodeHash, ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::Decode;

use crate::catalog::superseded::SupersededScope;
use crate::log::erasures::find_version_at_leaf;
use crate::publish::Publisher;
use crate::quarantine::for_each_object;
use crate::review::{self, ReviewQueueCase};
use crate::serving::{Cause, Update, WithdrawalCase, find_cause, load_exclusions};
use crate::tables::{Table, leaf_name};
use crate::withdrawal::Withdrawals;

const COPIES_PER_WRITE: usize = 4_096;

#[derive(Decode)]
#[cbor(map)]
struct UnservedSuccessor {
    #[n(0)]
    version: ObjectVersion,
    #[n(1)]
    index: LeafIndex,
    #[n(2)]
    marking: Marking,
}

#[derive(Decode)]
#[cbor(map)]
struct DeliveredSuccessor {
    #[n(0)]
    object: ObjectRef,
    #[n(1)]
    marking: Marking,
}

pub(super) fn derive(publisher: &Publisher, withdrawals: &Withdrawals) -> Result<Vec<u8>, StoreError> {
    explain_statuses(publisher, withdrawals)?;

    let mut update = Update::default();
    exclude_superseded_views(publisher, &mut update)?;
    exclude_predecessors(publisher, withdrawals, &mut update)?;
    publisher.serving.apply(update)?;

    // The database may be a backup that is older than its journal.
    withdrawals.hide_copies_of_unapplied_requests()?;
    Ok(vec![1])
}

fn explain_statuses(publisher: &Publisher, withdrawals: &Withdrawals) -> Result<(), StoreError> {
    let serving = &publisher.serving;
    let mut update = Update::default();
    let mut count = 0;

    for_each_object(&publisher.store, |copies| {
        for copy in copies.iter().filter(|copy| copy.standing >= ObjectStatus::Withdrawn) {
            explain_status(publisher, withdrawals, copy, &mut update)?;
            count += 1;
            if count % COPIES_PER_WRITE == 0 {
                serving.apply(std::mem::take(&mut update))?;
            }
        }
        Ok(())
    })?;
    serving.apply(update)
}

fn explain_status(
    publisher: &Publisher,
    withdrawals: &Withdrawals,
    copy: &ObjectRecord,
    update: &mut Update,
) -> Result<(), StoreError> {
    let store = &publisher.store;
    let ObjectRef { log, index, .. } = copy.object;
    let has_content = copy.data_key.is_some();

    // The journal may be newer than the database.
    if find_cause(&copy.object, &[], &load_exclusions(store, &copy.object.uuid)?).is_some() {
        return Ok(());
    }

    if copy.standing == ObjectStatus::Dropped {
        let is_rejected = !has_content && copy.origin != publisher.me();
        update.exclude(copy.object, if is_rejected { Cause::Rejected } else { Cause::Replaced });
    } else if let Some(case) = WithdrawalCase::get(store, &log, index)? {
        withdrawals.exclude_withdrawn_copy(&WithdrawalCase { object: Some(copy.object), ..case }, update)?;
    } else if has_content {
        // A record without content may be that of a damaged copy, which a repair fetches again. The row does not say why a
        // copy is hidden, and this cause has no other effect.
        let is_hidden = Table::HiddenCopies.open(store).contains(leaf_name(&log, index))?;
        update.exclude(copy.object, if is_hidden { Cause::InputEnded } else { Cause::Erased });
    }
    Ok(())
}

fn exclude_superseded_views(publisher: &Publisher, update: &mut Update) -> Result<(), StoreError> {
    let store = &publisher.store;
    for scope in Table::ScopesDecided.open(store).list_cbor::<SupersededScope>("")? {
        publisher.serving.exclude_own(scope.uuid, scope.here, Cause::Superseded, update);
    }

    let logs = store.logs.logs()?;
    for leaf in Table::EndedViews.open(store).list_names("")?.iter().filter_map(|name| name.parse::<NodeHash>().ok()) {
        for log in logs.iter().map(|log| log.id) {
            if let Some(index) = store.logs.index_of(&log, &leaf)?
                && let Some((uuid, version)) = find_version_at_leaf(store, &log, index)?
            {
                update.exclude(ObjectRef { uuid, version, log, index }, Cause::Superseded);
            }
        }
    }
    Ok(())
}

fn exclude_predecessors(
    publisher: &Publisher,
    withdrawals: &Withdrawals,
    update: &mut Update,
) -> Result<(), StoreError> {
    let store = &publisher.store;
    let snapshot = publisher.membership().snapshot();
    let mut exclude = |successor: ObjectRef, cause, marking: &Marking| {
        if let Some(origin) = snapshot.roster.hub_by_log(&successor.log) {
            let version = ObjectVersion(successor.version.0.saturating_sub(1));
            update.exclude_up_to(origin, ObjectRef { version, ..successor }, cause, Some(marking));
        }
    };
    for DeliveredSuccessor { object, marking } in Table::DeliveredSuccessors.open(store).list_cbor("")? {
        exclude(object, Cause::SuccessorDelivered, &marking);
    }

    for (name, row) in Table::UnservedSuccessors.open(store).read_range("", "", usize::MAX)? {
        let UnservedSuccessor { version, index, marking } = Table::UnservedSuccessors.decode_cbor(&row)?;
        if let Some((log, uuid)) = name.split_once('/')
            && let (Ok(log), Ok(uuid)) = (log.parse::<LogId>(), uuid.parse::<ObjectUuid>())
        {
            exclude(ObjectRef { uuid, version, log, index }, Cause::SuccessorUnserved, &marking);
        }
    }

    // Releases up to 0.4.0 went on serving the predecessors of a version that waits for review.
    for (_, case) in review::load_cases(publisher.review())? {
        if let ReviewQueueCase::Received(held) = case
            && let Some(marking) =
                store.objects.object(&held.object)?.and_then(|copy| minicbor::decode(&copy.marking).ok())
        {
            withdrawals.hide_predecessors_and_queue_dependents(&held.object, &marking)?;
        }
    }
    Ok(())
}
