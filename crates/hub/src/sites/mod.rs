//! Declares this country's sites to the other hubs so that they are never blocked, and loads the other hubs' declarations.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::ParsedObject;
use cresset_interop::benign::SiteChecker;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::HubId;
use parking_lot::Mutex;

use crate::benign::{declaration, parse_site};
use crate::catalog::VERSION_STEP;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::is_append_accepted;
use crate::order::PublishParameters;
use crate::publish::versions::history::PublishedVersion;
use crate::publish::{self, ExecutionOutcome, PublishError, Publisher};
use crate::suppression::SubjectValueMatcher;

/// Coalesces a burst of new objects into one reload.
const RELOAD_PAUSE: Duration = Duration::from_millis(500);
const RESEND_PERIOD: Duration = Duration::from_secs(30);

/// Publishes this hub's site declaration. Its methods block.
pub struct SiteDeclarationService {
    publisher: Arc<Publisher>,
    /// Held from reading the declaration until its next version is stored.
    changing: Mutex<()>,
}

impl SiteDeclarationService {
    pub(crate) fn new(publisher: Arc<Publisher>) -> Self {
        Self { publisher, changing: Mutex::new(()) }
    }

    /// Adds sites, or fails without a change if one is invalid. Returns the number of hubs that receive the declaration.
    pub fn declare(&self, values: &[String]) -> Result<usize, ServiceError> {
        let added = normalise_sites(values)?;
        self.update_declaration(|sites| Ok(sites | &added)).map(|recipients| recipients.len())
    }

    /// Removes sites, or fails without a change if one is not declared. Returns the number of hubs that receive the declaration.
    pub fn retract(&self, values: &[String]) -> Result<usize, ServiceError> {
        let removed = normalise_sites(values)?;
        self.update_declaration(|sites| match removed.difference(sites).next() {
            None => Ok(sites - &removed),
            Some(site) => Err(ServiceError::not_found_with_message(format!("this hub has not declared `{site}`"))
                .with_hint("for a site of another hub, use `cresset blocklist sites reject`")),
        })
        .map(|recipients| recipients.len())
    }

    /// Retracts the sites that contain a data subject's value. Returns the countries of the hubs that get the new version.
    pub(crate) fn retract_matching_sites(
        &self,
        needle: &SubjectValueMatcher,
    ) -> Result<BTreeSet<String>, ServiceError> {
        let recipients = self
            .update_declaration(|sites| Ok(sites.iter().filter(|site| !needle.is_in_text(site)).cloned().collect()))?;
        let membership = self.publisher.membership().snapshot();
        Ok(recipients.iter().filter_map(|id| membership.roster.hub(id)).map(|hub| hub.country.to_string()).collect())
    }

    /// Changes the declaration: the list of this country's sites that other hubs are asked never to block. `change`
    /// gets the current sites and returns the new ones, which are validated and published as the next version.
    /// Returns the hubs that receive it.
    fn update_declaration(
        &self,
        change: impl FnOnce(&BTreeSet<String>) -> Result<BTreeSet<String>, ServiceError>,
    ) -> Result<Vec<HubId>, ServiceError> {
        // One change at a time, so that none overwrites another.
        let _changing = self.changing.lock();
        let publisher = &self.publisher;
        self.check_ready_to_publish()?;

        // Start from the stored declaration, and check the whole result.
        publisher.benign().reload_declarations()?;
        let current = publisher.benign().own_declaration();
        let current_sites =
            current.iter().flat_map(|declaration| &declaration.sites).map(ToString::to_string).collect();
        let sites = Vec::from_iter(change(&current_sites)?);
        self.check_sites(&sites)?;

        // The version is the current time, but has to grow even with two changes in one second.
        let (uuid, lowest_version) = match current {
            Some(current) => (current.record.object.uuid, current.record.object.version.0 + VERSION_STEP),
            None => (declaration::generate_declaration_uuid(), 0),
        };
        let version = lowest_version.max(publisher.log().now().0);
        self.publish_declaration(ParsedObject {
            object: declaration::build_declaration_object(uuid, version, &sites),
            warnings: Vec::new(),
        })
    }

    /// Fails unless this hub's country may declare all these sites.
    fn check_sites(&self, sites: &[String]) -> Result<(), ServiceError> {
        let snapshot = self.publisher.membership().snapshot();
        let country = snapshot.roster.hub(&self.publisher.me()).ok_or(PublishError::NotListed)?.country;

        let mut checker = SiteChecker::new(country);
        for site in sites {
            if let Err(error) = checker.check(&Observable::read(site)) {
                return Err(ServiceError::usage_error(format!("cannot declare `{site}`: {error}")).with_hint(
                    "nothing was changed; `cresset blocklist benign add` guards a value at this hub alone",
                ));
            }
        }
        Ok(())
    }

    /// Releases the current version again, for hubs that joined or were reinstated since. With the same recipients it logs nothing.
    fn resend_declaration(&self) -> Result<(), ServiceError> {
        let _changing = self.changing.lock();
        self.check_ready_to_publish()?;
        let Some(current) = self.publisher.benign().own_declaration() else { return Ok(()) };
        let (parsed, _) =
            PublishedVersion::load_newest(&self.publisher, &current.record.object.uuid)?.to_object_and_parameters()?;
        self.publish_declaration(parsed).map(drop)
    }

    fn check_ready_to_publish(&self) -> Result<(), ServiceError> {
        let log = self.publisher.log();
        // After a restore, the peers may still have a later version than this hub.
        if !log.is_gate_open() {
            return Err(ServiceError::retryable_error("this hub is still comparing its log with the other hubs"));
        }
        self.publisher.first_contact().require_confirmed_roster(log.now())?;
        log.leaving.check_not_leaving()
    }

    fn publish_declaration(&self, parsed: ParsedObject) -> Result<Vec<HubId>, ServiceError> {
        let parameters = PublishParameters::default();
        let mut plans = publish::plan_already_marked_object(&self.publisher, parsed, &parameters)?;
        plans.iter_mut().for_each(|planned| planned.store_unreleased = true);
        let views = plans.iter().flat_map(|planned| &planned.plan.views);
        let recipients = views.flat_map(|view| &view.hubs).copied().collect();

        match publish::execute_plans(&self.publisher, plans).pop() {
            Some(ExecutionOutcome::Published(published)) if !is_append_accepted(&published.answer) => {
                return Err(ServiceError::busy());
            }
            Some(ExecutionOutcome::Refused(_, error)) => return Err(error.into()),
            _ => {}
        }

        self.publisher.benign().reload_declarations()?;
        Ok(recipients)
    }

    /// Loads declarations as they arrive or are withdrawn.
    pub(crate) async fn reload_on_changes(self: Arc<Self>, job: Job<'_>) {
        let job = job.watching(self.publisher.catalog.subscribe()).gathering(RELOAD_PAUSE);
        job.repeat(Next::Notice, || self.publisher.benign().reload_declarations()).await;
    }

    /// Resends the declaration after a start, and whenever members or policy have changed.
    pub(crate) async fn resend_on_changes(self: Arc<Self>, mut job: Job<'_>) {
        let publisher = &self.publisher;
        let mut sent = None;
        job.wait(Next::After(RESEND_PERIOD)).await;
        job.repeat(Next::After(RESEND_PERIOD), || -> Result<(), ServiceError> {
            let state = Some((
                publisher.benign().own_declaration().map(|own| own.record.object.version),
                publish::list_possible_recipients(&publisher.membership().snapshot(), &publisher.me()),
                publisher.collect_release_rule_fingerprints(),
            ));
            if state != sent && !publisher.log().leaving.is_requested() {
                self.resend_declaration()?;
                sent = state;
            }
            Ok(())
        })
        .await;
    }
}

fn normalise_sites(values: &[String]) -> Result<BTreeSet<String>, ServiceError> {
    if values.is_empty() {
        return Err(ServiceError::usage_error("name at least one site"));
    }
    values.iter().map(|value| Ok(parse_site(value)?.to_string())).collect()
}
