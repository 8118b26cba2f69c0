//! Decides the terms of each version: those that are stated, else those of the earlier version, else those of `[[share]]`.
//!
//! Leaving an option out never gives a hub more, and never lets an object live longer.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_federation::BRIDGE_ROLE;
use cresset_policy::sharing::{Destination, OPERATORS, Share};
use cresset_policy::{Addressing, Ceiling, Engine, MarkingClass, ReleaseAudit, Rule};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::cti::{CtiObject, ObjectKind};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::intake::{destroy_by, marking, related};
use super::versions::classes::{find_deferred_classes, released_classes};
use super::{PlannedPublish, PublishError, Publisher};
use crate::catalog::ownership::{Recipients, has_named_recipients, load_own_versions, load_recipients};
use crate::membership::MembershipSnapshot;
use crate::order::{PublishParameters, Reach, Terms, add_recipients_of, find_destruction_deadline};
use crate::review::Numbered;
use crate::tables::{self, Table};

/// Addressing never has to vouch for TLP:GREEN, which every hub gets unless `--only` is given.
const LOWEST_CEILING: Ceiling = Ceiling { tlp: Tlp::Green, covers_unlabelled: false, covers_telemetry: false };

/// The terms of one version, before policy decides on it.
pub(super) struct ResolvedTerms {
    /// Whom policy is asked about.
    pub(super) addressing: Addressing,
    /// Their reach is that of a version that goes to no hub.
    pub(super) terms: Terms,
    /// Whether they are stored with the version. Those that were only reconstructed are reconstructed again.
    pub(super) are_stored: bool,
}

impl ResolvedTerms {
    /// Sets the ceiling of a version that the hub has made itself, and in which it may have raised a label. Named hubs
    /// follow that up to TLP:AMBER+STRICT, or to TLP:RED if a person has given them some.
    pub(super) fn bound_revision(&mut self) {
        let of_named = self.terms.addressing.ceiling.map(|got| Ceiling {
            tlp: got.tlp.max(Tlp::AmberStrict),
            covers_unlabelled: true,
            covers_telemetry: true,
        });
        self.addressing.ceiling = self.addressing.ceiling.or(self.terms.planned_ceiling).or(of_named);
    }
}

/// Whom `[[share]]` addresses for one object.
pub(super) struct StandingRecipients {
    pub(super) addressing: Addressing,
    pub(super) serves_constituents: bool,
    /// The id of the first rule that applies.
    pub(super) rule: Option<String>,
}

/// Resolves the terms of a request's objects, under one policy and roster.
pub(super) struct TermsResolver<'a> {
    pub(super) service: &'a Publisher,
    pub(super) snapshot: &'a MembershipSnapshot,
    pub(super) engine: &'a Engine,
}

impl TermsResolver<'_> {
    pub(super) fn resolve(
        &self,
        object: &CtiObject,
        parameters: &PublishParameters,
    ) -> Result<ResolvedTerms, PublishError> {
        let copies = load_own_versions(&self.service.catalog, &parameters.predecessor.unwrap_or(object.uuid))?;
        let stored = copies.last().and_then(Terms::of);
        let are_stored = stored.is_some();
        let earlier = match stored {
            Some(terms) => terms,
            None => self.reconstruct(&copies, object, parameters)?,
        };

        // The hub's own follow-ups name their recipients exactly, and change no terms.
        let Some(source) = &parameters.source else {
            return Ok(ResolvedTerms { addressing: parameters.addressing.clone(), terms: earlier, are_stored });
        };

        let mut terms = inherit(add_unsent_terms(self.service, &object.uuid, earlier)?, parameters, source);

        let mut addressing = terms.addressing.clone();
        let mut serves_constituents = terms.serves_constituents;
        if !terms.has_recipients() {
            let container = MarkingClass::from(&object.marking);
            StandingRecipients { addressing, serves_constituents, .. } =
                self.address_by_shares(terms.source(), &container, object.kind);
        } else if !parameters.states_recipients() {
            addressing.to.retain(|hub| self.snapshot.roster.hub(hub).is_some());
            addressing.ceiling = Some(cap_for_source(addressing.ceiling, source));
        }
        terms.planned_ceiling = addressing.ceiling;

        if terms.reach != Reach::Released {
            terms.reach = match serves_constituents || self.would_go_to_any_hub(object, &addressing) {
                true => Reach::National,
                false => self.choose_unshared_reach(terms.source(), object, parameters),
            };
        }
        Ok(ResolvedTerms { addressing, terms, are_stored: true })
    }

    /// The terms of a version that has none stored, because an earlier release wrote it or a peer gave it back.
    fn reconstruct(
        &self,
        copies: &[ObjectRecord],
        object: &CtiObject,
        parameters: &PublishParameters,
    ) -> Result<Terms, PublishError> {
        let Some(newest) = copies.last() else { return Ok(Terms::default()) };

        // A version that a restore has lost may have been kept, unless an earlier one was released: that is never undone.
        let was_released = copies.iter().filter_map(Terms::of).any(|terms| terms.reach == Reach::Released);
        let reach = if newest.data_key.is_none() && !was_released { Reach::Kept } else { Reach::Released };
        let mut terms = Terms { reach, ..Terms::default() };
        terms.addressing.only = true;

        for copy in copies.iter().filter(|copy| copy.object.version == newest.object.version) {
            let tables = match load_recipients(&self.service.catalog, copy)? {
                Recipients::Recorded(tables) => tables,
                Recipients::Unknown(hubs) => {
                    terms.addressing.only &= !self.list_active_peers().all(|hub| hubs.contains(&hub.id));
                    terms.addressing.to.extend(hubs);
                    terms.destroy_by = terms.destroy_by.or(copy.retain_until);
                    continue;
                }
            };

            for table in tables.iter().filter(|table| !table.is_history()) {
                add_recipients_of(&mut terms.addressing, table);
                terms.source.clone_from(&table.situation.object.source);
                terms.destroy_by = find_destruction_deadline(table);
                raise_ceiling(&mut terms.addressing, self.engine, table);
            }
        }
        terms.source = terms.source.or(self.service.catalog.find_source(newest)?);
        if !terms.addressing.to.is_empty() || !terms.addressing.groups.is_empty() {
            terms.planned_ceiling = terms.addressing.ceiling;
        }

        // The time may have come from a period or a tag, which each version states anew.
        if parameters.retain_s.is_some() || destroy_by::states_own_limit(self.service, object)? {
            terms.destroy_by = None;
        }
        Ok(terms)
    }

    pub(super) fn address_by_shares(
        &self,
        source: &str,
        container: &MarkingClass,
        kind: ObjectKind,
    ) -> StandingRecipients {
        let mut rule = None;
        let mut addressing = Addressing::default();
        let mut serves_constituents = false;

        for share in list_shares(self.engine, source) {
            let ceiling = Ceiling { tlp: share.up_to.unwrap_or(Tlp::Green), ..LOWEST_CEILING };
            if share.to.is_empty() || !ceiling.covers(container, kind) {
                continue;
            }
            rule.get_or_insert_with(|| share.id.clone());
            serves_constituents |= share.to.contains(&Destination::Constituents);

            // A decision has one ceiling, so the lowest counts. A rule that addresses in vain must not lower it.
            let named = self.address_destinations(&share.to);
            if ceiling.tlp > Tlp::Green && named != Addressing::default() {
                addressing.to.extend(named.to);
                addressing.groups.extend(named.groups);
                addressing.ceiling = addressing.ceiling.into_iter().chain([ceiling]).min_by_key(|ceiling| ceiling.tlp);
            }
        }
        StandingRecipients { addressing, serves_constituents, rule }
    }

    /// The hubs and groups that a share names.
    fn address_destinations(&self, destinations: &[Destination]) -> Addressing {
        let mut addressing = Addressing::default();
        for hub in self.list_active_peers() {
            let is_bridge = hub.roles.contains(BRIDGE_ROLE);
            if destinations.contains(&if is_bridge { Destination::Bridges } else { Destination::Country(hub.country) })
            {
                addressing.to.insert(hub.id);
            }
        }

        // A name that two groups share stands for neither.
        for destination in destinations {
            let Destination::Group(name) = destination else { continue };
            let named =
                self.snapshot.groups.values().filter(|group| group.name == *name || group.id.to_string() == *name);
            if let [group] = Vec::from_iter(named).as_slice() {
                addressing.groups.insert(group.id);
            }
        }
        addressing
    }

    /// Whether an object stays here only because this hub has no peer yet.
    fn would_go_to_any_hub(&self, object: &CtiObject, addressing: &Addressing) -> bool {
        let marking = &object.marking;
        let is_open = marking.tlp <= Tlp::Green && marking.groups.is_none() && marking.held.is_none();
        is_open && object.kind == ObjectKind::Intelligence && !addressing.only && self.list_active_peers().count() == 0
    }

    /// Who reads an object that nobody is given. Some entrances are there to store such objects, until a rule takes over.
    fn choose_unshared_reach(&self, source: &str, object: &CtiObject, parameters: &PublishParameters) -> Reach {
        let format = self.service.find_format(Some(&object.media_type));
        let is_matchable = marking::is_matching_requested(object, parameters);
        let is_meant_to_stay = parameters.keeps_readers
            || is_matchable
            || related::format_has_cross_document_dependencies(format)
            || (format.waits_for_embargo() && object.marking.not_before > Some(self.service.log.now()));

        if is_meant_to_stay && list_shares(self.engine, source).next().is_none() {
            return Reach::National;
        }
        if is_matchable { Reach::KeptButMatched } else { Reach::Kept }
    }

    fn list_active_peers(&self) -> impl Iterator<Item = &HubEntry> {
        self.snapshot.roster.active_hubs().filter(|hub| hub.id != self.service.me)
    }
}

/// Completes the terms that a request states from those of the earlier version.
fn inherit(earlier: Terms, parameters: &PublishParameters, source: &str) -> Terms {
    let mut terms = earlier;
    let is_person = source == OPERATORS;
    let is_connector = !is_person && !source.starts_with("account:");

    // An operator who changes another source's object does not take it out of that source's rules.
    let is_on_behalf = is_person || parameters.predecessor.is_some();
    if terms.source.is_none() || !is_on_behalf {
        terms.source = Some(source.to_owned());
    }

    // A connector states its recipients with every version, so one that is gone from its section must get no more.
    let is_restated = terms.is_from_configuration && is_connector && !is_on_behalf;
    if parameters.lifts_recipients || is_restated {
        terms.addressing = Addressing::default();
        terms.serves_constituents = false;
    }
    if parameters.states_recipients() {
        let only = parameters.addressing.only || terms.addressing.only;
        terms.addressing = Addressing { only, ..parameters.addressing.clone() };
        terms.serves_constituents = parameters.serves_constituents;
        terms.is_from_configuration = is_connector && !only;
    }

    // A program's period does not lift a time that a person has set.
    let states_limit = parameters.destroy_by.is_some() || parameters.retain_s.is_some();
    if parameters.lifts_destroy_by || (is_person && states_limit) {
        terms.destroy_by = None;
        terms.retain_s = None;
    }
    terms.destroy_by = parameters.destroy_by.or(terms.destroy_by);
    terms.retain_s = parameters.retain_s.or(terms.retain_s);
    terms
}

/// The ceiling of inherited recipients. They get TLP:RED only from a person.
fn cap_for_source(ceiling: Option<Ceiling>, source: &str) -> Ceiling {
    let ceiling = ceiling.unwrap_or(LOWEST_CEILING);
    if source == OPERATORS { ceiling } else { Ceiling { tlp: ceiling.tlp.min(Tlp::AmberStrict), ..ceiling } }
}

/// Raises the ceiling of `addressing` to what a release gives to the hubs that it addresses, now or when they catch up.
fn raise_ceiling(addressing: &mut Addressing, engine: &Engine, table: &ReleaseAudit) {
    let mut ceiling = addressing.ceiling.unwrap_or(LOWEST_CEILING);
    for (position, hub) in table.recipients.iter().enumerate() {
        if !addressing.to.contains(&hub.hub) && addressing.groups.is_disjoint(&hub.groups) {
            continue;
        }

        // No hub catches up on TLP:RED.
        let deferred = find_deferred_classes(engine, table, hub).into_iter().filter(|class| class.tlp != Tlp::Red);
        for class in released_classes(table, position).into_iter().chain(deferred) {
            ceiling.tlp = ceiling.tlp.max(class.tlp);
            ceiling.covers_unlabelled |= class.tlp_is_default;
            ceiling.covers_telemetry |= table.situation.object.kind != ObjectKind::Intelligence;
        }
    }
    addressing.ceiling = Some(ceiling);
}

fn list_shares<'e>(engine: &'e Engine, source: &'e str) -> impl Iterator<Item = &'e Share> {
    engine.sharing().shares.iter().filter(move |share| share.matches(source))
}

/// Updates the `stored` terms of an object by its versions that have not left: one that waits, and one that was rejected.
fn add_unsent_terms(service: &Publisher, uuid: &ObjectUuid, stored: Terms) -> Result<Terms, StoreError> {
    let mut terms = match service.review.find_unsent(uuid)?.and_then(|(_, waiting)| waiting.terms) {
        Some(waiting) => Terms { reach: stored.reach, ..*waiting },
        None => stored,
    };

    if let Some(rejected) = Table::RejectedTerms.open(&service.store).get_cbor::<Terms>(uuid.hyphenated())?
        && rejected.last_rejected != terms.last_rejected
    {
        narrow(&mut terms, rejected);
    }
    Ok(terms)
}

/// Takes from `terms` what a rejected version took away. What it added was never released, and does not count.
fn narrow(terms: &mut Terms, rejected: Terms) {
    terms.last_rejected = rejected.last_rejected;
    terms.destroy_by = terms.destroy_by.into_iter().chain(rejected.destroy_by).min();
    terms.retain_s = terms.retain_s.into_iter().chain(rejected.retain_s).min();
    if !rejected.has_recipients() {
        return;
    }

    terms.serves_constituents &= rejected.serves_constituents;
    terms.is_from_configuration &= rejected.is_from_configuration;

    let addressing = &mut terms.addressing;
    addressing.to.retain(|hub| rejected.addressing.to.contains(hub));
    addressing.groups.retain(|group| rejected.addressing.groups.contains(group));

    // Its other recipients keep what every hub got.
    if addressing.to.is_empty() && addressing.groups.is_empty() && !addressing.only {
        *addressing = Addressing { ceiling: Some(LOWEST_CEILING), ..rejected.addressing };
    } else {
        addressing.only |= rejected.addressing.only;
    }
}

/// Keeps the limits of successors that are about to be rejected. They have restricted the stored version already.
pub(super) fn remember_rejected_limits(service: &Publisher, entries: &[Numbered]) -> Result<(), StoreError> {
    let mut rows = Vec::new();
    for (number, waiting) in entries.iter().filter(|(_, waiting)| waiting.is_unsent()) {
        let Some(terms) = waiting.terms.as_deref() else { continue };
        let has_limits = terms.has_recipients() || terms.destroy_by.is_some() || terms.retain_s.is_some();
        let is_earlier = |copy: &ObjectRecord| copy.object.version < waiting.version;
        if has_limits && load_own_versions(&service.catalog, &waiting.uuid)?.iter().any(is_earlier) {
            let limits = Terms { source: None, last_rejected: Some(number.0), ..terms.clone() };
            rows.push(Table::RejectedTerms.cbor_row(waiting.uuid.hyphenated(), &limits));
        }
    }

    tables::commit(&service.store, rows)
}

impl Publisher {
    /// The label that `[[share]]` gives to a request's unlabelled objects: the strictest, if several rules do.
    pub fn find_standing_label(&self, parameters: &PublishParameters) -> Option<Tlp> {
        let engine = self.policy.current_engine();
        let label = list_shares(&engine, parameters.source.as_deref()?).filter_map(|share| share.unlabelled).max()?;

        // An open label would send to every hub what is addressed to a few.
        (label > Tlp::Green || !parameters.states_recipients()).then_some(label)
    }

    /// Whether a person has named recipients for an object, which its next version inherits.
    pub fn has_named_recipients(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        let stored = load_own_versions(&self.catalog, uuid)?.last().and_then(Terms::of);
        if stored.is_none() && has_named_recipients(&self.catalog, uuid)? {
            return Ok(true);
        }

        let terms = add_unsent_terms(self, uuid, stored.unwrap_or_default())?;
        Ok(terms.has_recipients() && !terms.is_from_configuration)
    }
}

impl PlannedPublish {
    /// The limits that ask for a second person before others than this hub's own people read what no hub gets of a version.
    pub(super) fn list_unapproved_local_rules(&self, engine: &Engine) -> Vec<Arc<Rule>> {
        let table = &self.plan.audit;
        let is_served =
            !self.plan.releases_nothing() || self.terms.as_ref().is_some_and(|terms| terms.reach != Reach::Kept);
        let is_approved =
            table.approval.iter().any(|approval| approval.approvers.iter().any(|by| by.user != approval.publisher));
        if !is_served || is_approved {
            return Vec::new();
        }
        engine.second_person_rules(&table.classes, &table.situation)
    }

    /// The terms that the next version inherits once this plan is executed.
    pub(crate) fn terms_after_release(&self, service: &Publisher) -> Option<Terms> {
        let mut terms = self.terms.as_deref()?.clone();
        raise_ceiling(&mut terms.addressing, &service.policy.current_engine(), &self.plan.audit);

        if !self.plan.releases_nothing() {
            terms.reach = Reach::Released;
        } else if self.is_kept {
            // Nothing that its publisher asked for counts before it is approved.
            terms.reach = Reach::Kept;
            terms.serves_constituents = false;
        }
        Some(terms)
    }
}
