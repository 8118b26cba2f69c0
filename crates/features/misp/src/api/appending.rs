//! Adds attributes or objects as a patch, at a cost that does not depend on the event's unrestricted elements.

use cresset_hub::access::SearchTerm;
use cresset_interop::misp::server::{ElementAddition, EventName, Revision, ServedEvent};
use cresset_protocol::ids::ObjectVersion;

use super::editing::lock_event;
use super::error::Result;
use crate::contributions::{Contribution, ContributionStatus};
use crate::reader::EventReader;

pub(super) struct AppendedElements {
    /// A part of the event with the new elements, as the caller sees it.
    pub(super) visible_part: Option<ServedEvent>,
}

/// Saves an addition in the event's draft. If it returns `None`, nothing has changed: the caller then merges the addition into the
/// whole event, which also produces every refusal.
pub(super) fn append_as_patch(
    reader: &EventReader<'_>,
    name: EventName,
    addition: &ElementAddition,
    duplicate: Option<&[Vec<SearchTerm>]>,
) -> Result<Option<AppendedElements>> {
    let contributions = reader.contributions();
    let Some(unlocked_entry) = reader.find_own_contribution(name)? else { return Ok(None) };
    let Contribution { event, organisation, .. } = unlocked_entry.contribution;

    // Load the entry again under the lock, because another request may have changed it.
    let _lock = lock_event(reader, event)?;
    let Some(entry) = contributions.queue.find(&event, &organisation)? else { return Ok(None) };
    if entry != unlocked_entry {
        return Ok(None);
    }
    if entry.contribution.state == ContributionStatus::OnHold || reader.is_overtaken(&entry)? {
        return Ok(None);
    }

    // A version is a timestamp, which must be later than the last released one.
    let now = reader.now();
    let version = match contributions.last_released_version(&entry)? {
        Some(released) => ObjectVersion(now.0.max(released.0.saturating_add(1))),
        None => ObjectVersion(now.0),
    };
    let Some(patch) = contributions.prepare_patch(&entry, addition, duplicate, version)? else { return Ok(None) };
    let Some(saw_all) = reader.has_full_view_by_part(&entry, &patch.part)? else { return Ok(None) };

    // Attaching a custom cluster takes a full merge.
    let mut clusters = Revision::default();
    let pushed_cluster = |tag: &str| reader.events.clusters.get(&organisation, tag);
    clusters.attach_clusters(&patch.document, Some(&patch.document), &pushed_cluster)?;
    if !clusters.is_empty() {
        return Ok(None);
    }

    let account = reader.account.id;
    let contribution = Contribution {
        version,
        title: patch.title.clone(),
        account,
        since: now,
        state: ContributionStatus::Draft,
        // As after a merge: a new attribute is marked with a role, unlike its event, which ends the access of other authors.
        authors: Some(if saw_all { vec![account] } else { Vec::new() }),
        source_version: None,
        ..entry.contribution
    };
    let (saved, part) = contributions.save_patch(contribution, patch)?;
    tracing::info!(%account, event = %event.hyphenated(), state = "draft", "saved an event");

    Ok(Some(AppendedElements {
        visible_part: reader.open_draft_part(&saved, part)?.and_then(|event| event.join_portions()),
    }))
}
