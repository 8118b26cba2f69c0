//! Decides stored objects again after a change of policy, from their release records and without opening them.
//!
//! What would be recalled or shared waits for a person, so that a typing mistake neither empties other hubs' firewalls nor sends
//! the archive.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::FormatCategory;
use cresset_policy::detectors::DETECTORS_VERSION;
use cresset_policy::{Client, ClientKind, DecisionInput, Engine, HubPrincipal, Layer, ReleaseAudit};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::QueueNumber;
use parking_lot::Mutex;

use super::resend::collect_refused_objects;
use super::revision::prepare_revision;
use crate::catalog::Query;
use crate::catalog::ownership::{load_own_versions, load_release_table, load_release_tables};
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;
use crate::order::{OPERATORS, PublishParameters, Terms};
use crate::parallel;
use crate::policy::to_hub_principal;
use crate::publish::Publisher;
use crate::publish::commit::execute::log_supersession_notices;
use crate::publish::erasure::UnitEdit;
use crate::publish::release::forecast::is_permanent;
use crate::publish::response::{Outcome, PublishedObject};
use crate::publish::supersede::notices::{SupersessionPlan, was_notice_sent};
use crate::publish::terms::TermsResolver;
use crate::publish::versions::classes::released_classes;
use crate::publish::versions::history::group_by_newest_version;
use crate::review::{Cause, Waiting};

/// The most objects that are examined in one call.
const PAGE_OBJECTS: usize = 20_000;

/// What a policy would do to a page of this hub's stored objects.
pub struct PolicyEffects {
    pub examined: usize,
    /// One for each object that would be recalled or shared. Its `hubs` would lose or get the object.
    pub entries: Vec<Waiting>,
    /// Where the next page starts.
    pub next: Option<ObjectUuid>,
}

impl Publisher {
    /// Decides the page of own objects that starts at `from` under `engine`. Writes nothing.
    pub fn find_policy_effects(&self, engine: &Engine, from: ObjectUuid) -> Result<PolicyEffects, StoreError> {
        let query = Query { origins: vec![self.me], uuids: from..=ObjectUuid([0xff; 16]), ..Query::default() };
        let mut records = self.catalog.scan(&query).take(PAGE_OBJECTS + 1).collect::<Result<Vec<_>, _>>()?;
        let next = records.get(PAGE_OBJECTS).map(|record| record.object.uuid);
        records.truncate(PAGE_OBJECTS);

        let snapshot = self.membership.snapshot();
        let judge = Judge { service: self, snapshot: &snapshot, engine, known: Mutex::default() };
        let examined = records.len();
        let found = parallel::PUBLISH.map(records, |record| judge.find_entry(&record));
        let entries = found.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?;
        Ok(PolicyEffects { examined, entries, next })
    }

    /// Lets what the policy in force would recall or share wait, in place of what an earlier policy would have.
    pub fn wait_for_policy_effects(&self) -> Result<Vec<Waiting>, ServiceError> {
        let mut outdated = self.review.list_waiting()?;
        let is_effect = |cause: &Cause| matches!(cause, Cause::Recall(_) | Cause::Share(_));
        outdated.retain(|(_, waiting)| waiting.causes.iter().any(is_effect));
        self.review.remove_waiting(&outdated)?;

        let engine = self.policy.current_engine();
        let mut entries = Vec::new();
        let mut next = Some(ObjectUuid([0; 16]));
        while let Some(from) = next {
            let mut page = self.find_policy_effects(&engine, from)?;
            self.wait_as_stored(page.entries.clone()).map_err(|error| {
                error.with_hint("the policy is in force; answer the inbox, and adopt it again to list the rest")
            })?;
            entries.append(&mut page.entries);
            next = page.next;
        }
        Ok(entries)
    }

    /// Carries out the recalls among these entries, and returns their reports and the other entries.
    pub(in crate::publish) fn approve_recalls(
        &self,
        user: u32,
        numbers: &[QueueNumber],
    ) -> Result<(Vec<PublishedObject>, Vec<QueueNumber>), ServiceError> {
        let mut reports = Vec::new();
        let mut others = Vec::new();
        for (number, waiting) in self.review.load_waiting(numbers.iter().copied())? {
            if !matches!(waiting.causes[..], [Cause::Recall(_)]) {
                others.push(number);
                continue;
            }

            let report =
                PublishedObject { uuid: waiting.uuid.hyphenated(), version: waiting.version.0, ..Default::default() };
            match self.recall(user, &waiting.uuid, report.clone()) {
                Ok(report) => {
                    self.review.remove_waiting(&self.review.load_waiting([number])?)?;
                    reports.push(report);
                }
                Err(error) => reports.push(report.into_refused(&error)),
            }
        }
        Ok((reports, others))
    }

    /// Takes from other hubs what the policy in force no longer gives them.
    fn recall(&self, user: u32, uuid: &ObjectUuid, report: PublishedObject) -> Result<PublishedObject, ServiceError> {
        self.check_may_restrict()?;
        let snapshot = self.membership.snapshot();
        let engine = self.policy.engine_for_release(&snapshot)?;
        let judge = Judge { service: self, snapshot: &snapshot, engine: &engine, known: Mutex::default() };
        let current = self.catalog.current_version(uuid)?.live();
        let effect = current.map(|record| judge.find_recall(&record)).transpose()?.flatten();
        let Some(Effect { hubs, .. }) = effect else {
            return Ok(PublishedObject { outcome: Outcome::Unchanged, ..report });
        };

        // Hubs share a view, so ending it would take the object from all. A new version gives each what it may still have.
        match prepare_revision(self, uuid, |_, _| UnitEdit::Keep) {
            Ok(revised) if !revised.needs_second_person => revised.publish(self, Some(user)),
            Err(error) if !is_permanent(&error) => Err(error),
            _ => Ok(PublishedObject { outcome: self.recall_by_notice(uuid, &hubs)?, ..report }),
        }
    }

    /// Takes all of an object from these hubs, where no new version can leave at once. The other holders keep theirs.
    fn recall_by_notice(&self, uuid: &ObjectUuid, hubs: &BTreeSet<HubId>) -> Result<Outcome, ServiceError> {
        let _locked = self.under_way.lock([*uuid].into());
        let records = load_own_versions(&self.catalog, uuid)?;
        let Some(newest) = records.last() else { return Ok(Outcome::Unchanged) };
        let format = self.find_format(Some(&newest.format));
        let later = (*uuid, ObjectVersion(newest.object.version.0.saturating_add(1)));

        let mut plan = SupersessionPlan::default();
        for holders in group_by_newest_version(self, &records, hubs.clone())? {
            plan.add_notice_for_holders(self, format, later, &holders, false)?;
        }
        let refused = collect_refused_objects(log_supersession_notices(self, plan.notices))?;
        if refused.is_empty() && plan.holders.iter().all(|holders| holders.notified) {
            let members = self.membership.snapshot().roster.hubs().iter().map(|hub| hub.id).collect::<BTreeSet<_>>();
            let is_kept = group_by_newest_version(self, &records, &members - hubs)?.is_empty();
            return Ok(if is_kept { Outcome::Kept } else { Outcome::Shared });
        }
        Err(ServiceError::usage_error("this hub can neither revise it nor tell its holders that it is superseded")
            .with_hint(format!("`cresset withdraw {}` takes it from every hub", uuid.hyphenated())))
    }
}

/// The cause under which an object waits, and the hubs that would lose or get it.
#[derive(Clone)]
struct Effect {
    cause: Cause,
    hubs: BTreeSet<HubId>,
}

/// Decides stored objects under one policy and roster.
struct Judge<'a> {
    service: &'a Publisher,
    snapshot: &'a MembershipSnapshot,
    engine: &'a Engine,
    /// The effect on each distinct set of inputs. Even a large store has few.
    known: Mutex<BTreeMap<Vec<u8>, Option<Effect>>>,
}

impl Judge<'_> {
    fn find_entry(&self, record: &ObjectRecord) -> Result<Option<Waiting>, StoreError> {
        let service = self.service;
        let uuid = record.object.uuid;
        if service.catalog.formats.category(&record.format) == FormatCategory::Internal {
            return Ok(None);
        }

        let terms = Terms::of(record);
        let effect = match &terms {
            Some(terms) if terms.reach.is_kept() => self.find_share(record, terms)?,
            _ => self.find_recall(record)?,
        };
        let Some(Effect { cause, hubs }) = effect else { return Ok(None) };
        let is_share = matches!(cause, Cause::Share(_));
        if service.catalog.is_imported(&uuid)? || (is_share && service.review.find_unsent(&uuid)?.is_some()) {
            return Ok(None);
        }

        let Some(summary) = service.catalog.load_summary(record)? else { return Ok(None) };
        let source = Some(terms.as_ref().map_or(OPERATORS, Terms::source).to_owned());
        let order = PublishParameters { source, media_type: Some(record.format.clone()), ..Default::default() };
        let mut entry = Waiting::for_stored_version((uuid, record.object.version), order, cause, service.log.now());
        entry.tlp = summary.classes.iter().map(|class| class.tlp).max();
        entry.title = summary.title;
        entry.source = summary.source_name;
        entry.hubs = hubs;
        Ok(Some(entry))
    }

    /// Finds the hubs that got a class of this version which they would not get now.
    fn find_recall(&self, record: &ObjectRecord) -> Result<Option<Effect>, StoreError> {
        let catalog = &self.service.catalog;
        let mut copies = load_own_versions(catalog, &record.object.uuid)?;
        copies.retain(|copy| copy.object.version == record.object.version);

        let mut recall: Option<Effect> = None;
        for copy in &copies {
            for table in load_release_tables(catalog, copy)? {
                let Some(found) = self.judge(record, table, false)? else { continue };
                recall.get_or_insert_with(|| found.clone()).hubs.extend(found.hubs);
            }
        }

        let Some(recall) = recall else { return Ok(None) };
        let hubs = Vec::from_iter(recall.hubs.iter().copied());
        let is_done = was_notice_sent(self.service, &record.object.uuid, record.object.version, &hubs)?;
        Ok((!is_done).then_some(recall))
    }

    /// Finds a standing rule that would give a kept version to somebody. Stated recipients come before standing ones.
    fn find_share(&self, record: &ObjectRecord, terms: &Terms) -> Result<Option<Effect>, StoreError> {
        if terms.has_recipients() || self.engine.sharing().shares.is_empty() {
            return Ok(None);
        }
        let Some(table) = load_release_table(&self.service.catalog, record)? else { return Ok(None) };
        self.judge(record, table, true)
    }

    fn judge(
        &self,
        record: &ObjectRecord,
        mut table: ReleaseAudit,
        is_kept: bool,
    ) -> Result<Option<Effect>, StoreError> {
        table.situation.object.source = self.service.catalog.find_source(record)?.or(table.situation.object.source);

        // Earlier detectors found fewer sectors.
        if table.detectors != DETECTORS_VERSION
            && let Some(summary) = self.service.catalog.load_summary(record)?
            && let Some(container) = summary.classes.get(summary.container)
        {
            for class in &mut table.classes {
                class.findings.victim_sectors.extend(&container.findings.victim_sectors);
            }
        }

        // A recall is decided at the time of the release, so that only policy makes a difference.
        let has_times = table.classes.iter().any(|class| class.not_before.or(class.destroy_by).is_some());
        if is_kept {
            table.situation.now = self.service.log.now();
        } else if !has_times && !self.engine.reads_clock() {
            table.situation.now = UnixSeconds(0);
        }

        let inputs = (&table.situation, &table.classes, table.container_class(), &table.recipients, table.ceiling());
        let key = codec::encode(&(is_kept, inputs, &table.engine, &table.answers, &table.decisions));
        if let Some(effect) = self.known.lock().get(&key) {
            return Ok(effect.clone());
        }

        let effect = if is_kept { self.decide_share(table) } else { self.decide_recall(&table) };
        self.known.lock().insert(key, effect.clone());
        Ok(effect)
    }

    fn decide_recall(&self, table: &ReleaseAudit) -> Option<Effect> {
        let mut rule = None;
        let mut hubs = BTreeSet::new();
        for (position, recipient) in table.recipients.iter().enumerate() {
            let Some(hub) = self.snapshot.roster.hub(&recipient.hub).filter(|hub| hub.status.in_standing()) else {
                continue;
            };

            // The record has only the groups that the policy of its time named.
            let mut recipient = recipient.clone();
            recipient.groups.extend(self.snapshot.groups_and_aliases_of(hub));
            for class in released_classes(table, position) {
                let decision = self.engine.decide(&table.input_for(class.clone(), recipient.clone()));
                if !decision.is_permit() {
                    let national = decision.rules.iter().find(|rule| rule.layer == Layer::National);
                    rule = rule.or_else(|| national.or(decision.rules.first()).cloned());
                    hubs.insert(hub.id);
                }
            }
        }

        let rule = rule?;
        let id = self.engine.sharing().limit_of_rule(&rule.id).map_or(&rule.id, |limit| &limit.id);
        Some(Effect { cause: Cause::Recall(id.clone()), hubs })
    }

    fn decide_share(&self, mut table: ReleaseAudit) -> Option<Effect> {
        let container = table.container_marking()?.clone();
        let object = &table.situation.object;
        let resolver = TermsResolver { service: self.service, snapshot: self.snapshot, engine: self.engine };
        let standing =
            resolver.address_by_shares(object.source.as_deref().unwrap_or(OPERATORS), &container, object.kind);
        table.situation.only = false;
        table.situation.addressed_groups.clone_from(&standing.addressing.groups);
        table.ceiling = standing.addressing.ceiling;

        // A hub gets nothing without the container.
        let mut hubs = BTreeSet::new();
        for hub in self.snapshot.roster.hubs().iter().filter(|hub| hub.id != self.service.me) {
            let principal = HubPrincipal {
                status: self.snapshot.status(hub),
                groups: self.snapshot.groups_and_aliases_of(hub),
                named: standing.addressing.to.contains(&hub.id),
                ..to_hub_principal(hub)
            };
            if self.engine.decide(&table.input_for(container.clone(), principal)).is_permit() {
                hubs.insert(hub.id);
            }
        }

        let constituent = Client { need_to_know: true, ..Client::new(ClientKind::Constituent) };
        let is_served = standing.serves_constituents
            && self.engine.decide(&DecisionInput::serve(container, constituent, table.situation)).is_permit();
        let cause = Cause::Share(standing.rule?);
        (is_served || !hubs.is_empty()).then_some(Effect { cause, hubs })
    }
}
