//! Adds attributes or objects as a patch, at a cost that does not depend on the event's unrestricted elements.

use cresset_hub::access::SearchTerm;
use cresset_hub::activity::WriteAction;
use cresset_interop::misp::server::{ElementAddition, EventName, Revision, ServedEvent};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

use super::editing::lock_event;
use super::error::Result;
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus, DraftPatch};
use crate::reader::EventReader;

pub(super) struct AppendedElements {
    /// A part of the event with the new elements, as the caller sees it.
    pub(super) visible_part: Option<ServedEvent>,
}

/// Adds elements (such as attributes) to the draft of a MISP event without rewriting the whole event, which matters
/// when a script adds thousands one by one. `duplicate` has search terms that would reveal an element as already
/// present. This is a fast path. If it does not apply, it changes nothing and returns `None`: the caller then merges
/// the addition into the whole event, which refuses it if it is invalid.
pub(super) fn append_as_patch(
    reader: &EventReader<'_>,
    name: EventName,
    addition: &ElementAddition,
    duplicate: Option<&[Vec<SearchTerm>]>,
) -> Result<Option<AppendedElements>> {
    // Find and lock the organisation's own record of the event.
    let contributions = reader.contributions();
    let Some(entry) = reader.find_and_reconcile_own_contribution(name)? else { return Ok(None) };
    let Contribution { event, organisation, .. } = entry.contribution;
    let _lock = lock_event(reader, event)?;
    if !can_patch(reader, &entry)? {
        return Ok(None);
    }

    // Build the patch from only the part of the event that the addition needs.
    let now = reader.now();
    let version = choose_next_version(contributions.find_last_released_version(&entry)?, now);
    let Some(patch) = contributions.prepare_patch(&entry, addition, duplicate, version)? else { return Ok(None) };

    // `saw_all` says whether the account may see the whole event. Give up if it may see none of it.
    let Some(saw_all) = reader.infer_full_access_from_subset(&entry, &patch.part)? else { return Ok(None) };

    // Embedding a custom cluster (such as a threat actor's description) takes the full merge.
    if needs_galaxy_cluster_attached(reader, &organisation, &patch.document)? {
        return Ok(None);
    }

    // Authors are the accounts that see the whole draft. As after a full merge, the others lose that right,
    // because a new attribute is marked with a role, unlike its event.
    let authors = if saw_all { vec![reader.account.id] } else { Vec::new() };
    let contribution = Contribution { version, since: now, authors: Some(authors), ..entry.contribution };
    let appended = save_patch_as_draft(reader, contribution, patch)?;
    reader.events.hub.activity().record_write(WriteAction::Saved, event);
    Ok(Some(appended))
}

/// Saves a patch, which makes its event a draft. Returns the changed part as the caller may see it.
fn save_patch_as_draft(
    reader: &EventReader<'_>,
    contribution: Contribution,
    patch: DraftPatch,
) -> Result<AppendedElements> {
    let account = reader.account.id;
    let event = contribution.event;
    let draft = Contribution {
        title: patch.title.clone(),
        account,
        state: ContributionStatus::Draft,
        source_version: None,
        ..contribution
    };
    let (saved, part) = reader.contributions().save_patch(draft, patch)?;
    tracing::info!(%account, event = %event.hyphenated(), state = "draft", "saved an event");

    let visible_part = reader.open_draft_part(&saved, part)?.and_then(|event| event.join_portions());
    Ok(AppendedElements { visible_part })
}

/// Returns whether `entry` is still current and not on hold. The event must be locked.
fn can_patch(reader: &EventReader<'_>, entry: &ContributionEntry) -> Result<bool> {
    // Load the entry again under the lock, because another request may have changed it.
    let Contribution { event, organisation, state, .. } = &entry.contribution;
    if reader.contributions().queue.find(event, organisation)?.as_ref() != Some(entry) {
        return Ok(false);
    }
    Ok(*state != ContributionStatus::OnHold && !reader.is_draft_shadowed_by_published(entry)?)
}

/// Chooses a version: a timestamp, which must be later than the last released one.
fn choose_next_version(released: Option<ObjectVersion>, now: UnixSeconds) -> ObjectVersion {
    match released {
        Some(released) => ObjectVersion(now.0.max(released.0.saturating_add(1))),
        None => ObjectVersion(now.0),
    }
}

/// Returns whether a custom cluster must be attached to `document`, which takes a full merge.
fn needs_galaxy_cluster_attached(reader: &EventReader<'_>, organisation: &ObjectUuid, document: &[u8]) -> Result<bool> {
    let mut clusters = Revision::default();
    clusters.attach_clusters(document, Some(document), &|tag| reader.events.clusters.get(organisation, tag))?;
    Ok(!clusters.is_empty())
}
