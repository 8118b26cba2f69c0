//! Publishes one edition. The command line, the HTTPS API and the connector all come through here.
//!
//! The edition is planned once. That plan says what other hubs could block, and is compared with the last edition
//! before it is executed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;

use cresset_interop::feed::{EDITION_MEDIA_TYPE, Edition, UnreadText, without_hold_for_text};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRecord;

use super::comparison::{self, Comparison, Doubt, FeedPublisher, LastEdition, save_edition_file_flags};
use crate::catalog::ownership::load_own_versions;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::api::submit::{PreparedPublish, PublishMode, ReleaseRequest, parse_intake_options};
use crate::publish::intake::normalise::{self, ScreenedEdition};
use crate::publish::plan::repeat::narrows_terms;
use crate::publish::plan::suppressed::schedule_outdated_withdrawal;
use crate::publish::release::dispatch::{DocumentPlans, ask_without_storing, hold_or_commit};
use crate::publish::request::{Lane, PublishQuery};
use crate::publish::response::{FeedChange, Outcome, PublishResponse, PublishedObject};
use crate::publish::{OwnershipClaim, PlannedPublish, Publisher, SharedEdition, parse_and_plan};
use crate::review::RememberedAnswers;
use crate::tables::Table;

/// By how many per cent an edition may be shorter without confirmation.
const MAX_DROP_DEFAULT: u8 = 50;
/// How many withdrawn objects the warnings about one edition name.
const WITHDRAWN_NAMED_MAX: usize = 10;

impl Publisher {
    /// Publishes a list, such as today's malicious addresses, as the next edition of its feed, replacing the last
    /// one. The response says what has changed. `prefix` is empty unless the query announces a saved plan from a
    /// dry run, or policies to try out.
    pub(in crate::publish) async fn publish_edition(
        self: &Arc<Self>,
        sender: FeedPublisher,
        prefix: Vec<u8>,
        document: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        if query.max_drop > Some(100) {
            return Err(ServiceError::usage_error("invalid `max_drop`: expected 0 to 100 per cent"));
        }

        // No other edition may be released between the comparison with the last one and the release.
        let mut editions = self.editions.lock().await;
        let mut submission =
            self.run_blocking_with_service(move |service| Submission::begin(service, sender, &document, query)).await?;

        let mut body = std::mem::take(&mut submission.edition.document);
        body.splice(..0, prefix);
        let prepared = self.prepare_publish(sender.user(), body, &submission.query).await?;

        let is_urgent = submission.query.lane == Lane::Urgent;
        let feed = submission.edition.uuid;
        submission.shared = editions.remove(&feed);
        let finishing = self.run_blocking_with_service(move |service| {
            let response = parallel::run_with_urgency_flag(is_urgent, || submission.finish(service, prepared))?;
            Ok((response, submission.shared))
        });

        let (response, shared) = finishing.await?;
        editions.extend(shared.map(|shared| (feed, shared)));
        Ok(response)
    }
}

/// An edition on its way to a release.
struct Submission {
    sender: FeedPublisher,
    query: PublishQuery,
    edition: Edition,
    last: LastEdition,
    /// How the last edition was shared, if that was since the hub started.
    shared: Option<SharedEdition>,
    /// The row with the feed's assigned version before this request, which a refusal puts back.
    numbering: Option<Vec<u8>>,
    warnings: Vec<String>,
}

impl Submission {
    /// Identifies an edition, and finds the one that it replaces.
    fn begin(
        service: &Publisher,
        sender: FeedPublisher,
        document: &[u8],
        query: PublishQuery,
    ) -> Result<Self, ServiceError> {
        let label = parse_intake_options(query.label.as_deref(), None)?.label;
        let ScreenedEdition { edition, withdrawn } =
            normalise::screen_and_identify_edition(service, document, sender.organisation(), label)?;
        let last = LastEdition::load(service, &edition)?;

        let mut warnings = Vec::new();
        if edition.excluded > 0 {
            warnings
                .push(format!("values that were erased for a data subject, and are left out: {}", edition.excluded));
        }
        if edition.unread_text == Some(UnreadText::Waiting) {
            warnings
                .push("the edition waits for review, because new text that is not understood may restrict it".into());
        }
        warnings.extend(warn_of_withdrawn_rows(service, sender, &withdrawn)?);

        let numbering = Table::AssignedVersions.open(&service.store).get(edition.uuid.hyphenated())?;
        Ok(Self { sender, query, edition, last, shared: None, numbering, warnings })
    }

    /// Answers the request, and tells the publisher what has changed.
    fn finish(&mut self, service: &Publisher, prepared: PreparedPublish) -> Result<PublishResponse, ServiceError> {
        let (mut response, change) = match prepared {
            PreparedPublish::DryRun(dry_run) => {
                let plans = dry_run.plan(service)?;
                let last_view = self.last.open(service)?;
                let change = self.judge(service, &plans, last_view)?;
                (dry_run.describe(service, plans, self.sender.user(), &self.query)?, change)
            }
            PreparedPublish::Release(request) => {
                let (response, change) = self.release(service, request)?;
                self.remember(service, &response)?;
                (response, change)
            }
        };

        if change.counts.blockable == 0 {
            self.warnings.push("the feed lists nothing that other hubs can block".to_owned());
        }
        if let Some(object) = response.objects.first_mut() {
            object.feed = Some(change);
            object.warnings.append(&mut self.warnings);
        }
        Ok(response)
    }

    fn release(
        &mut self,
        service: &Publisher,
        mut request: ReleaseRequest,
    ) -> Result<(PublishResponse, FeedChange), ServiceError> {
        if let Some(organisation) = self.sender.organisation() {
            // An edition that came back from other hubs after a restore has no claim.
            let object = self.edition.uuid;
            service.assign_to_organisation(&object, &organisation)?;
            let claim = OwnershipClaim { organisation, object, media_type: EDITION_MEDIA_TYPE, version: None };
            service.claim_object(&claim)?;
        }

        let requested = match &request.mode {
            PublishMode::Order(parameters) => Some(parameters.clone()),
            PublishMode::Plan(_) => None,
        };
        if let Some(version) = self.find_repeated_version(service, requested.as_ref())? {
            let object =
                PublishedObject { uuid: self.edition.uuid.hyphenated(), version: version.0, ..Default::default() };
            let change = FeedChange { unchanged: true, ..self.last.count_unchanged(service, &self.edition)? };
            return Ok((PublishResponse { objects: vec![object], plan: None, hold: None }, change));
        }
        self.shared = None;
        let rules = service.collect_release_rule_fingerprints();

        // Reuse the last edition's expiry time while it is close enough.
        if let PublishMode::Order(parameters) = &mut request.mode
            && let Some(inherited) = find_reusable_destroy_by(service, self.last.record.as_ref(), parameters)
        {
            parameters.amendments.values_mut().for_each(|amended| amended.destroy_by = Some(inherited));
        }

        service.check_may_publish()?;
        let (mut draft, last_view) = self.plan_and_open_last(service, &request)?;
        if self.can_wait_beside_last(service, &request, &draft.parameters)? {
            let response = ask_without_storing(service, &request, draft)?;
            self.warnings.push("other hubs keep the last edition until the review is answered".to_owned());

            let mut change = self.last.count_unchanged(service, &self.edition)?;
            change.counts.held = self.edition.values.len();
            return Ok((response, change));
        }
        let change = self.judge(service, &draft.plans, last_view)?;
        draft.plans.iter_mut().for_each(|planned| planned.is_edition = true);
        let waited = service.review.find_unsent(&self.edition.uuid)?.map(|(number, _)| number.0);
        let membership = draft.membership.clone();
        let response = hold_or_commit(service, &request, draft)?;

        if let (Some(parameters), [object]) = (requested, &response.objects[..])
            && !object.views.is_empty()
        {
            let version = ObjectVersion(object.version);
            let has_direct_views = object.views.iter().any(|view| view.direct);
            self.shared = Some(SharedEdition { version, parameters, rules, membership, has_direct_views });
        }

        let mut objects = response.objects.iter();
        let unchanged = objects
            .all(|object| object.outcome == Outcome::Unchanged || (waited.is_some() && object.waiting == waited));
        Ok((response, FeedChange { unchanged, ..change }))
    }

    /// The served version, if this request repeats the one that shared it, under the same rules. Feeds are polled, so
    /// that is the usual case.
    fn find_repeated_version(
        &self,
        service: &Publisher,
        requested: Option<&PublishParameters>,
    ) -> Result<Option<ObjectVersion>, ServiceError> {
        let (Some(shared), Some(last)) = (&self.shared, &self.last.record) else { return Ok(None) };
        let wants_delivery = shared.has_direct_views && matches!(self.sender, FeedPublisher::Operator(_));
        let is_repeat = !wants_delivery
            && shared.version == last.object.version
            && requested == Some(&shared.parameters)
            && shared.rules == service.collect_release_rule_fingerprints()
            && Arc::ptr_eq(&shared.membership, &service.membership.snapshot())
            && service.review.find_unsent(&self.edition.uuid)?.is_none();
        Ok(is_repeat.then_some(shared.version))
    }

    /// Whether the edition waits only for new text, and restricts nothing that other hubs have. Fails if it looks broken.
    fn can_wait_beside_last(
        &mut self,
        service: &Publisher,
        request: &ReleaseRequest,
        parameters: &PublishParameters,
    ) -> Result<bool, ServiceError> {
        if self.edition.unread_text != Some(UnreadText::Waiting) || self.last.record.is_none() {
            return Ok(false);
        }

        // An empty edition discloses no value, and must end those of the last.
        if self.edition.values.is_empty() {
            return Ok(false);
        }

        // The hold covers the labels of all rows, so compare the edition without it.
        let plans = parse_and_plan(service, &without_hold_for_text(&request.native.bytes()), parameters)?;
        let comparison = self.compare(service, &plans, self.last.open(service)?)?;
        if comparison.is_stricter(self.has_narrower_terms(service, &plans)?) || comparison.holds_any_released_value() {
            return Ok(false);
        }

        let last_view = self.last.open(service)?;
        self.judge(service, &plans, last_view)?;
        Ok(true)
    }

    /// Plans the edition, while a second thread decrypts the last one.
    fn plan_and_open_last(
        &self,
        service: &Publisher,
        request: &ReleaseRequest,
    ) -> Result<(DocumentPlans, Option<VerifiedView>), ServiceError> {
        let last = &self.last;
        thread::scope(|scope| {
            let finish_opening = parallel::start(scope, last.record.is_some(), move || last.open(service));
            let draft = DocumentPlans::plan_request(service, request)?;
            Ok((draft, finish_opening()?))
        })
    }

    fn compare(
        &self,
        service: &Publisher,
        plans: &[PlannedPublish],
        last_view: Option<VerifiedView>,
    ) -> Result<Comparison<'_>, ServiceError> {
        let planned = plans.first().ok_or_else(|| ServiceError::internal("the edition has no plan"))?;
        Comparison::new(service, &self.last, last_view, &self.edition, planned)
    }

    /// Whether the plan leaves out a recipient of the last edition, or ends before it.
    fn has_narrower_terms(&self, service: &Publisher, plans: &[PlannedPublish]) -> Result<bool, ServiceError> {
        let (Some(last), Some(planned)) = (&self.last.record, plans.first()) else { return Ok(false) };
        let copies = load_own_versions(&service.catalog, &self.edition.uuid)?;
        Ok(narrows_terms(service, planned, &copies, last.object.version)?)
    }

    /// Counts what the plan changes. Fails if the edition looks broken, and nobody has confirmed it.
    fn judge(
        &mut self,
        service: &Publisher,
        plans: &[PlannedPublish],
        last_view: Option<VerifiedView>,
    ) -> Result<FeedChange, ServiceError> {
        let comparison = self.compare(service, plans, last_view)?;
        let change = comparison.count_changes();

        // A saved plan passed this check when it was saved, and a repeat when it was first sent.
        let last = self.last.record.as_ref().map(|last| last.object.version);
        let is_repeat = plans.iter().all(|planned| Some(planned.plan.version) == last);
        if is_repeat || self.query.confirm_edition || self.query.plan_bytes.is_some() {
            return Ok(change);
        }
        let label = parse_intake_options(self.query.label.as_deref(), None)?.label;
        let max_drop = self.query.max_drop.unwrap_or(MAX_DROP_DEFAULT);
        let Some(doubt) = comparison.find_doubt(&change, label, max_drop) else { return Ok(change) };

        // Lost values return with the next edition, but what was shared too widely does not.
        let is_stricter = comparison.is_stricter(self.has_narrower_terms(service, plans)?);
        let reason = match doubt {
            Doubt::LosesValues(reason) if is_stricter => {
                self.warnings.push(format!("this edition restricts the last one, so it replaces it although {reason}"));
                return Ok(FeedChange { doubt: Some(reason), ..change });
            }
            Doubt::LosesValues(reason) | Doubt::MayReleaseMore(reason) => reason,
        };

        // A dry run only warns, unless it saves a plan.
        let name = &change.name;
        let mut message = format!("this edition of `{name}` needs confirmation: {reason} ({})", change.counts);
        if self.query.dry_run && !self.query.plan_out {
            self.warnings.push(message);
            return Ok(change);
        }

        Table::AssignedVersions.open(&service.store).commit(self.edition.uuid.hyphenated(), self.numbering.take())?;
        if !self.query.dry_run {
            message += &self.take_back_wider_editions(service, is_stricter)?;
        }
        let hint = format!("if the list is right, publish it with `--feed {name} --confirm-edition`");
        Err(ServiceError::usage_error(message).with_hint(hint))
    }

    /// Applies the restriction of a refused edition to the earlier ones, and returns the words for the error message.
    fn take_back_wider_editions(&self, service: &Publisher, is_stricter: bool) -> Result<String, ServiceError> {
        let feed = self.edition.uuid;
        let mut effects = String::new();

        // While the first edition is on hold, there is none to compare with.
        let may_restrict_first = self.last.record.is_none() && self.edition.label > Some(Tlp::Green);
        let is_on_hold = service.review.find_unsent(&feed)?.is_some();
        if is_on_hold && (is_stricter || may_restrict_first) {
            service.end_waiting(&feed, ObjectVersion(u64::MAX))?;
            effects += "; the editions on hold are cancelled, because it may restrict them";
        }

        if is_stricter && let Some(last) = &self.last.record {
            schedule_outdated_withdrawal(service, &feed, last.object.version.0)?;
            effects += "; it also restricts the last edition, which is therefore withdrawn";
        }
        Ok(effects)
    }

    /// Stores what the next edition is read and compared with.
    fn remember(&self, service: &Publisher, response: &PublishResponse) -> Result<(), ServiceError> {
        save_edition_file_flags(service, &self.edition)?;
        comparison::save_columns(service, self.sender, &self.last.columns, &self.edition)?;

        let label = self.edition.label.or(parse_intake_options(self.query.label.as_deref(), None)?.label);
        let confirmed = if self.edition.unread_text == Some(UnreadText::Confirmed) { label } else { None };
        for object in &response.objects {
            RememberedAnswers::advance_feed(&service.store, &self.edition, ObjectVersion(object.version), confirmed)?;
        }
        Ok(())
    }
}

/// The last edition's destroy-by time, for a tenth of the retention period. It is part of every unit, so a new one changes them all.
fn find_reusable_destroy_by(
    service: &Publisher,
    last: Option<&ObjectRecord>,
    parameters: &PublishParameters,
) -> Option<UnixSeconds> {
    let period = parameters.retain_s?;
    let earliest = service.log.now().0.saturating_add(period - period / 10);
    last?.retain_until.filter(|time| time.0 >= earliest)
}

/// Warns of the withdrawals that keep rows out of an edition. An organisation must not learn of these objects.
fn warn_of_withdrawn_rows(
    service: &Publisher,
    sender: FeedPublisher,
    withdrawn: &BTreeSet<ObjectUuid>,
) -> Result<Vec<String>, ServiceError> {
    let snapshot = service.membership.snapshot();

    let mut warnings = Vec::new();
    for object in withdrawn.iter().take(WITHDRAWN_NAMED_MAX) {
        let origin = service
            .catalog
            .load_version_history(object)?
            .first()
            .and_then(|record| snapshot.roster.hub(&record.origin));
        let hub = origin.map_or("its owner", |hub| hub.domain.as_str());
        let uuid = object.hyphenated();
        let warning = format!(
            "rows are left out because {hub} withdrew object `{uuid}` for personal data; \
             to publish them, run `cresset object withdrawals allow {uuid} --reason TEXT`"
        );

        match sender {
            FeedPublisher::Operator(_) => warnings.push(warning),
            FeedPublisher::Connector | FeedPublisher::Organisation(_) => tracing::warn!("{warning}"),
        }
    }
    Ok(warnings)
}
