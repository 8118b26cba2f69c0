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
    pub(super) shown: Option<ServedEvent>,
}

/// Saves an addition in the event's draft. If it returns `None`, nothing has changed: the caller then merges the addition into the
/// whole event, which also produces every refusal.
pub(super) fn append(
    reader: &EventReader<'_>,
    name: EventName,
    addition: &ElementAddition,
    duplicate: Option<&[Vec<SearchTerm>]>,
) -> Result<Option<AppendedElements>> {
    let contributions = reader.contributions();
    let Some(known) = reader.own_contribution(name)? else { return Ok(None) };
    let Contribution { event, organisation, .. } = known.contribution;
    let _lock = lock_event(reader, event)?;
    let entry = contributions.queue.find(&event, &organisation)?.filter(|entry| *entry == known);
    let Some(entry) = entry else { return Ok(None) };
    if entry.contribution.state == ContributionStatus::OnHold || reader.is_overtaken(&entry)? {
        return Ok(None);
    }
    let now = reader.now();
    let after = contributions.last_released(&entry)?;
    let version = ObjectVersion(after.map_or(now.0, |after| now.0.max(after.0.saturating_add(1))));
    let Some(patch) = contributions.patch(&entry, addition, duplicate, version)? else { return Ok(None) };
    let Some(saw_all) = reader.saw_all_by_part(&entry, &patch.part)? else { return Ok(None) };
    let mut clusters = Revision::default();
    let pushed = |tag: &str| reader.events.clusters.get(&organisation, tag);
    clusters.attach_clusters(&patch.document, Some(&patch.document), &pushed)?;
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
        authors: Some(Vec::from_iter(saw_all.then_some(account))),
        source_version: None,
        ..entry.contribution
    };
    let (saved, part) = contributions.save_patch(contribution, patch)?;
    tracing::info!(%account, event = %event.hyphenated(), state = "draft", "saved an event");
    Ok(Some(AppendedElements { shown: reader.draft_part(&saved, part)?.and_then(|event| event.whole()) }))
}
