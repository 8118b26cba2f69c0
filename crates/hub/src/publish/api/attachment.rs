//! Publishes attachment manifests. Normal intake rejects them, so that only a caller that has hashed the content can publish one.
//!
//! Every call blocks.

use crate::publish::release::decide::add_entry_to_report;
use std::collections::BTreeSet;

use cresset_interop::attachment::ATTACHMENT_MEDIA_TYPE;
use cresset_policy::{Obligation, ReleaseAudit};
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid};
use cresset_protocol::limits::HUBS_MAX;
use cresset_protocol::log::private::ReleaseShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::submit;
use crate::catalog::history;
use crate::catalog::manifests::ManifestCatalog;
use crate::catalog::ownership::load_own_versions;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::publish::plan::suppressed;
use crate::publish::release::dispatch::{self, PublishMode, ReleaseRequest};
use crate::publish::release::report::{describe_held_publish, describe_planned_object};
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishResponse;
use crate::publish::versions::history::find_followers;
use crate::publish::{PlannedPublish, PublishError, Publisher, check_quality, derived};

/// Maximum distance in the log from a RELEASE entry to its per-recipient views: each hub has at most one view and one key grant.
const VIEW_DISTANCE_MAX: u64 = 2 * HUBS_MAX as u64;

impl Publisher {
    /// The stored manifests.
    pub fn manifests(&self) -> ManifestCatalog {
        ManifestCatalog(self.catalog.clone())
    }

    /// Plans a manifest, and includes the plan file if `plan_out` is set. Except in a dry run, fails if the release would fail or
    /// no hub could fetch the content. With `plan_out`, a missing second approval is not an error.
    pub fn plan_manifest(
        &self,
        user: Option<u32>,
        document: &[u8],
        query: &PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        let parameters = self.resolve_manifest_parameters(query)?;
        let planned = self.plan_and_screen_manifest(user, document, &parameters)?;
        if !query.dry_run {
            self.check_manifest_release(&planned, query)?;
        }

        let mut object = describe_planned_object(self, &planned);
        object.warnings.extend(describe_recipients_without_content_key(&planned));
        let plan = if query.plan_out { Some(submit::encode_plan(self, &[planned], &parameters)?) } else { None };
        Ok(PublishResponse { objects: vec![object], plan, hold: None })
    }

    /// Publishes the manifest of a large file: the small document with its name, digest and key, with which other
    /// hubs fetch the content. It goes out now, or after a waiting time in which it can be cancelled (a hold).
    /// Recipients come from the saved `plan` of a dry run, or else from `query`. `prepare` is called once all
    /// checks pass. Repeating the call is harmless.
    pub fn release_or_hold_manifest(
        &self,
        user: Option<u32>,
        document: Vec<u8>,
        query: &PublishQuery,
        plan: Option<&[u8]>,
        prepare: impl FnOnce() -> Result<(), ServiceError>,
    ) -> Result<PublishResponse, ServiceError> {
        // Let policy work out which hub would get what.
        let parameters = self.resolve_manifest_parameters(query)?;
        let planned = self.plan_and_screen_manifest(user, &document, &parameters)?;

        // If the same manifest is waiting already, answer as for the first request.
        if let Some(entry) = self.review.find_unsent(&planned.plan.object)?
            && entry.1.stop_reason().is_none()
            && plan.is_none()
        {
            let mut object = describe_planned_object(self, &planned);
            add_entry_to_report(&mut object, Some(entry.0), Some(&entry.1));
            return Ok(PublishResponse {
                objects: vec![object],
                plan: None,
                hold: describe_held_publish(self, &[entry]),
            });
        }

        // Run every check before the caller does its own work.
        self.check_manifest_release(&planned, query)?;
        let mode = match plan {
            Some(file) => PublishMode::Plan(Box::new(self.load_approved_plan(user, query.source.as_deref(), file)?)),
            None => PublishMode::Order(parameters),
        };
        prepare()?;

        // Publish it, and warn of the hubs that get the manifest without the key.
        let native = document.into();
        let request = ReleaseRequest { native, mode, publisher: user, hold_s: query.hold_s };
        let mut response = dispatch::publish_as_service(self, &request)?;
        for object in &mut response.objects {
            object.warnings.extend(describe_recipients_without_content_key(&planned));
        }
        Ok(response)
    }

    /// The hubs that received the key of a local manifest and are still addressed. Releases whose record is lost are ignored.
    pub fn find_key_holders(&self, id: &ObjectUuid) -> Result<BTreeSet<HubId>, StoreError> {
        let snapshot = self.membership.snapshot();
        let mut holders = BTreeSet::new();
        for record in
            load_own_versions(&self.catalog, id)?.iter().filter(|record| record.format == ATTACHMENT_MEDIA_TYPE)
        {
            for release in history::load_history_releases(&self.store, record)?.iter().chain([record]) {
                let Some(table) = self.find_release_table(release)? else { continue };
                let followers = find_followers(record, &table, &snapshot);
                holders.extend(find_key_recipients(&table).into_iter().filter(|hub| followers.contains_key(hub)));
            }
        }
        Ok(holders)
    }

    /// Finds a copy's decision table. Searches backwards, as a recovered copy is stored at a view after its RELEASE leaf.
    fn find_release_table(&self, record: &ObjectRecord) -> Result<Option<ReleaseAudit>, StoreError> {
        let logs = &self.store.logs;
        let object = &record.object;
        for index in (object.index.0.saturating_sub(VIEW_DISTANCE_MAX)..=object.index.0).rev().map(LeafIndex) {
            let share = logs.opening(&object.log, index)?.and_then(|opening| ReleaseShare::decode(&opening.share).ok());
            if share.is_some_and(|share| (share.uuid, share.version) == (object.uuid, object.version)) {
                let audit = logs.audit_part(&object.log, index)?;
                return Ok(audit.and_then(|part| ReleaseAudit::from_bytes(&part.audit).ok()));
            }
        }
        Ok(None)
    }

    fn resolve_manifest_parameters(&self, query: &PublishQuery) -> Result<PublishParameters, ServiceError> {
        let parameters = self.resolve_parameters(query)?;
        let pinned = parameters
            .derived_from
            .as_deref()
            .map(|inputs| derived::pin_input_versions(&self.catalog, inputs))
            .transpose()?;
        let media_type = Some(ATTACHMENT_MEDIA_TYPE.to_owned());
        Ok(PublishParameters { media_type, derived_from: pinned.map(Box::new), ..parameters })
    }

    fn plan_and_screen_manifest(
        &self,
        user: Option<u32>,
        document: &[u8],
        parameters: &PublishParameters,
    ) -> Result<PlannedPublish, ServiceError> {
        let mut plans = crate::publish::parse_and_plan(self, document, parameters)?;
        suppressed::flag_suppressed_plans(self, &mut plans, user)?;
        let planned = plans.pop().ok_or_else(|| ServiceError::internal("the manifest holds no object"))?;
        suppressed::check_content_and_inputs(&planned)?;
        Ok(planned)
    }

    /// Fails unless an attachment's manifest can be released now, and at least one hub would get the key of its
    /// content.
    fn check_manifest_release(&self, planned: &PlannedPublish, query: &PublishQuery) -> Result<(), ServiceError> {
        self.check_may_publish()?;
        self.log.check_may_log_release().map_err(PublishError::Halted)?;
        if let Some(seconds) = query.hold_s {
            dispatch::check_hold_time(seconds)?;
        }
        check_key_reaches_a_hub(planned)?;

        Ok(check_quality(self, planned)?)
    }
}

/// Checks that publishing a large file (an attachment) would be of use: at least one hub must get it together with
/// the key that decrypts it, and without a human review. `planned` is policy's decision on who gets what. Each
/// error tells the publisher what to change.
fn check_key_reaches_a_hub(planned: &PlannedPublish) -> Result<(), ServiceError> {
    // Attachments cannot be reviewed: the queue would hold another copy of the key, and a reviewer could not see the content.
    if let Some(question) = planned.plan.unclear().first() {
        let error =
            ServiceError::usage_error(format!("the attachment would be held for review: {}", question.rule.words));
        return Err(error.with_hint(
            "remove addresses, personal names and wording that restricts sharing from its title and licence",
        ));
    }

    if planned.plan.releases_nothing() {
        let reason =
            planned.obstacle.as_ref().map_or("policy permits no recipient", |obstacle| obstacle.reason.as_str());
        let hint = "name its recipients with `--to` or `--group`; `--dry-run` shows what each hub gets";
        return Err(ServiceError::usage_error(format!("no hub would get the attachment: {reason}")).with_hint(hint));
    }

    // A hub from which policy withholds some fields gets no key, because the file itself cannot be redacted.
    if find_key_recipients(&planned.plan.audit).is_empty() {
        let cause =
            "no hub would get the key of the attachment: policy removes fields from it, and content cannot be redacted";
        return Err(ServiceError::usage_error(cause)
            .with_hint("its title or name may identify a victim; `--dry-run` shows the plan"));
    }
    Ok(())
}

/// The hubs that receive the content key. It is a top-level field without a role, so any redaction obligation on the top-level unit
/// withholds it, as does `strip-attribution` on any unit.
fn find_key_recipients(table: &ReleaseAudit) -> Vec<HubId> {
    let mut hubs = Vec::new();
    for (classes, recipients) in table.groups_of_recipients() {
        let container = table.container_class().and_then(|class| classes.get(&class));
        let is_anonymous = classes.values().any(|obligations| obligations.contains(&Obligation::StripAttribution));
        if container.is_some_and(BTreeSet::is_empty) && !is_anonymous {
            hubs.extend(recipients);
        }
    }
    hubs
}

/// A warning about the hubs that get the manifest without the key.
fn describe_recipients_without_content_key(planned: &PlannedPublish) -> Option<String> {
    let holders = find_key_recipients(&planned.plan.audit);
    let hubs = planned.plan.hubs.iter().filter(|hub| hub.view.is_some() && !holders.contains(&hub.hub));
    let countries = Vec::from_iter(hubs.map(|hub| hub.country.to_string())).join(", ");
    if countries.is_empty() {
        return None;
    }
    Some(format!("policy removes fields for {countries}: the content cannot be fetched there"))
}
