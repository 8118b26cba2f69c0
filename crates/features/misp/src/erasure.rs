//! Erases this gateway's data about destroyed events, and searches that data for data subject requests.

use std::collections::BTreeSet;

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::RemovedVersion;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher, redact_queued_document};
use cresset_hub::withdrawal::{Class, DestructionScope, LocalWithdrawalRequest};
use cresset_interop::misp::served::annotation_event_uuid;
use cresset_protocol::ids::ObjectUuid;

use crate::contributions::{ContributionEntry, ContributionStatus, Contributions};
use crate::local_tags::LocalTagsError;
use crate::reader::MispEventService;

/// Cleans up after event versions were withdrawn or erased, so that their content does not live on in what the MISP
/// API stores beside them: drafts, pushed clusters (such as threat actors), annotations (notes and proposals) and
/// local tags.
pub(crate) fn erase_data_of_removed_versions(
    events: &MispEventService,
    storage: &GatewayStorage,
    removals: &[RemovedVersion],
) -> Result<(), ServiceError> {
    let mut destroyed_events = BTreeSet::new();
    for removal in removals {
        // The class is the reason for the withdrawal. For some, such as personal data, drafts must go even before
        // the erasure.
        let class = events.withdrawals.latest_withdrawal_class(&removal.uuid)?;
        discard_erased_drafts_and_clusters(events, removal, class)?;
        if removal.is_erased {
            // An account may have read a sensitive value last in another version.
            let is_sensitive = matches!(class, Some(Class::PersonalData | Class::SourceProtection));
            events.arrivals.erase_digests(&removal.uuid, if is_sensitive { None } else { Some(removal.version) })?;
        }

        // Annotations and local tags go only once no version of the event is left. Handle each such event once.
        let is_destroyed = removal.is_erased && removal.live_since.is_none();
        if is_destroyed
            && destroyed_events.insert(removal.uuid)
            && let Some(class) = class
        {
            withdraw_and_destroy_annotations(events, &removal.uuid, class)?;
        }
    }

    events.local_tags.remove_tags_of_events(&destroyed_events).map_err(local_tags_error)?;

    // Deleted rows linger on disk until they are purged. That is slow, so do it once, and only after an erasure.
    if removals.iter().any(|removal| removal.is_erased) {
        storage.expunge_deleted_and_replaced()?;
    }
    Ok(())
}

/// Discards the drafts and pushed clusters of a version that is erased or awaits erasure.
fn discard_erased_drafts_and_clusters(
    events: &MispEventService,
    removal: &RemovedVersion,
    class: Option<Class>,
) -> Result<(), ServiceError> {
    // Discard drafts immediately, or they would keep serving the withdrawn content until the erasure.
    let awaits_erasure = matches!(class, Some(Class::PersonalData | Class::SourceProtection))
        && removal.origin == events.hub.id()
        && events.withdrawals.find_legal_hold(&removal.uuid)?.is_none();
    if removal.is_erased || awaits_erasure {
        for entry in events.contributions.discard_drafts_of_removed_version(removal)? {
            events.clusters.remove_organisation(&entry.contribution.organisation);
        }
    }
    Ok(())
}

/// Withdraws local accounts' notes and proposals on a destroyed event. They are separate objects that quote the event.
fn withdraw_and_destroy_annotations(
    events: &MispEventService,
    event: &ObjectUuid,
    class: Class,
) -> Result<(), ServiceError> {
    let contributions = &events.contributions;
    let hub = ObjectUuid(events.hub.id().0);

    for entry in contributions.queue.list_candidate_annotation_entries(event)? {
        let uuid = entry.contribution.event;
        let organisation = &entry.contribution.organisation;
        // The lookup can return false positives.
        let annotates_event = uuid == annotation_event_uuid(event, &hub, organisation);
        if !annotates_event || events.withdrawals.find_legal_hold(&uuid)?.is_some() {
            continue;
        }

        if is_published_by_author(contributions, &entry)? {
            let reason = format!("it annotates {}, which was destroyed", event.hyphenated());
            events.withdrawals.withdraw(&LocalWithdrawalRequest { uuid, class, reason, by: "erasure".to_owned() })?;
            events.withdrawals.confirm_and_destroy(DestructionScope::Object(uuid))?;
        }

        contributions.discard_matching_drafts(&uuid, |_| true)?;
    }
    Ok(())
}

/// Whether the entry's event is published, and belongs to the organisation that contributed it.
fn is_published_by_author(contributions: &Contributions, entry: &ContributionEntry) -> Result<bool, ServiceError> {
    let contribution = &entry.contribution;
    Ok(contribution.published.is_some()
        && contributions.is_uuid_taken(&contribution.event)?
        && !contributions.is_owned_by_others(&contribution.event, &contribution.organisation)?)
}

/// Visits the drafts, local tags and pushed clusters that contain the searched value, and erases those for which
/// `visit` returns `true`.
pub(crate) fn search_or_erase_subject_data(
    events: &MispEventService,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    for entry in events.contributions.queue.list(|_| true)? {
        search_or_erase_in_contribution(&events.contributions, &entry, needle, visit)?;
    }

    for (organisation, event, tag) in
        events.local_tags.list_all().into_iter().filter(|(.., tag)| needle.is_in_text(tag))
    {
        if visit(SubjectDataItem::new("local tag of organisation", organisation.hyphenated(), Some(&event)))? {
            events.local_tags.remove(organisation, event, &tag).map_err(local_tags_error)?;
        }
    }

    for organisation in
        events.clusters.find_organisations_with_cluster(|cluster| needle.is_in_document(cluster.to_json().as_bytes()))
    {
        if visit(SubjectDataItem::new("pushed cluster of organisation", organisation.hyphenated(), None))? {
            events.clusters.remove_organisation(&organisation);
        }
    }
    Ok(())
}

/// Serves a person's request to find or erase their data, such as an e-mail address, in one contribution (an event
/// that an account has saved at this hub). If `needle` matches, reports that to `visit`, and erases the data if
/// `visit` returns `true`.
fn search_or_erase_in_contribution(
    contributions: &Contributions,
    entry: &ContributionEntry,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    let contribution = &entry.contribution;

    // Search the title, and as much of the document as can be read. A record of zero bytes has no document.
    let (document, is_complete) =
        if contribution.bytes > 0 { contributions.load_readable_document(entry)? } else { (None, true) };
    let matching_document = document.filter(|document| needle.is_in_document(document));
    if matching_document.is_none() && !needle.is_in_text(&contribution.title) {
        return Ok(());
    }

    // Prepare a copy without the value, so that `visit` can be told whether the rest would survive. That needs a
    // complete document. A draft of a published event is discarded whole, together with the published version.
    let can_redact = is_complete && contribution.published.is_none();
    let redacted = match matching_document {
        Some(document) if can_redact => redact_queued_document(&contributions.publisher, None, &document, needle),
        _ => None,
    };

    // The waiting room lists the copy of a submitted draft, under the id that commands take.
    let kind = if contribution.state == ContributionStatus::Submitted { "draft" } else { "contribution" };
    let item = SubjectDataItem::new(kind, entry.number.0, Some(&contribution.event));
    let should_erase = visit(item.with_rest_kept(redacted.is_some()))?;
    if !should_erase {
        return Ok(());
    }

    // Store the cleaned copy if there is one. Otherwise discard the whole contribution.
    match redacted {
        Some(document) => contributions.replace_document(entry, document),
        None => contributions
            .discard_matching_drafts(&contribution.event, |current| current.number == entry.number)
            .map(drop),
    }
}

fn local_tags_error(error: LocalTagsError) -> ServiceError {
    ServiceError::internal(error.to_string())
}

#[cfg(test)]
mod tests;
