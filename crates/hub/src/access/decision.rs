//! Asks the policy engine what a principal may see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::{
    Client, ClientKind, DecisionContext, DecisionInput, Engine, ExportSurface, MarkingClass, ObjectFacts, Obligation,
};
use cresset_protocol::ids::{HubId, LogId, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use cresset_provenance::objects::ObjectRef;

use super::cache::{ClassVerdicts, ObjectProfile};
use super::grant::{ReadGrant, preserves_observation_times};
use super::handle::ObjectHandle;
use super::output::{OutputTarget, TransferBoundary};
use crate::catalog::Catalog;
use crate::log::LocalLog;
use crate::log::anchoring::LogConfirmations;

/// Decides for one principal and output, under one state of the policy.
#[derive(Clone)]
pub(crate) struct AccessDecider<'a> {
    pub(super) log: &'a LocalLog,
    pub(super) catalog: &'a Catalog,
    pub(super) engine: Arc<Engine>,
    pub(super) client: Client,
    pub(super) output: OutputTarget,
    /// Whether the caller has asked for TLP:RED. Policy still decides who may see it.
    pub(super) includes_red: bool,
    pub(super) ignores_pap: bool,
    /// Whether policy must also permit the `train` action.
    pub(super) is_training: bool,
    /// Additional limits that apply in a transfer.
    pub(super) boundary: Option<TransferBoundary>,
    /// Caches the confirmations of each log for one request.
    pub(super) confirmations: Arc<parking_lot::Mutex<BTreeMap<LogId, Option<LogConfirmations>>>>,
    /// The earliest time at which one of its decisions may change.
    pub(super) expires: Arc<AtomicU64>,
}

impl AccessDecider<'_> {
    /// Asks policy about each marking in an object. `None` if the object's top-level unit, and so all of it, is hidden.
    pub(super) fn decide_grant(&self, handle: &ObjectHandle, profile: Arc<ObjectProfile>) -> Option<ReadGrant> {
        let context = self.build_object_context(handle, &profile)?;

        let mut boundary = self.boundary;
        if handle.origin == self.log.me {
            boundary = boundary.map(TransferBoundary::cap_bridge_at_tlp_green);
        }

        let mut verdict = ClassVerdicts::with_capacity(profile.summary.classes.len());
        for class in &profile.summary.classes {
            let mut permit = self.decide_with_default_pap(class, profile.default_pap, &context);
            // A transfer has fixed limits, which no policy can widen.
            if let Some(boundary) = boundary {
                permit =
                    permit.filter(|obligations| boundary.allows_transfer(class, obligations, &self.client, &context));
            }
            verdict.push(permit);
        }

        ReadGrant::from_verdict(profile, verdict)
    }

    /// What policy needs to know about an object besides its markings. `None` if the roster lacks its origin or this hub.
    fn build_object_context(&self, handle: &ObjectHandle, profile: &ObjectProfile) -> Option<DecisionContext> {
        let mut context = self.build_context(&handle.origin, handle.stored)?;
        if let Some(country) = profile.imported_from {
            // Policy does not know a partner consortium's hubs, so use the importing hub as the origin.
            context.object.origin = Some(OriginHub { hub: handle.origin, country });
        }
        if self.engine.reads_source()
            && let Some(record) = &handle.record
        {
            context.object.source = self.catalog.find_source(record).ok()?;
        }
        context.object.kind = profile.kind;
        context.object.anchoring = self.load_anchoring_level_if_needed(handle);
        Some(context)
    }

    /// The storage time as part of the key of a cached decision. `None` if no rule reads a time, so that all times share one.
    pub(crate) fn storage_time_if_clock_dependent(&self, stored: UnixSeconds) -> Option<u64> {
        self.engine.reads_clock().then_some(stored.0)
    }

    /// The redaction obligations under which another hub's sighting is shown; `None` if it is hidden.
    pub(crate) fn decide_sighting_access(
        &self,
        hub: &HubId,
        marking: &Marking,
        stored: UnixSeconds,
    ) -> Option<BTreeSet<Obligation>> {
        let class = MarkingClass::from(marking);
        let obligations = self.decide_class_access(&class, self.output.surface(), &self.build_context(hub, stored)?)?;
        preserves_observation_times(&class, &obligations).then_some(obligations)
    }

    /// Like [`Self::decide_sighting_access`], but ignores PAP:AMBER. PAP limits the use of the value, so it is checked on the attribute, where
    /// the operator's default for the source applies.
    pub(crate) fn may_count_sighting(&self, hub: &HubId, marking: &Marking, stored: UnixSeconds) -> bool {
        let mut class = MarkingClass::from(marking);
        if class.pap == Pap::Amber {
            class.pap = Pap::Green;
        }
        let obligations = self
            .build_context(hub, stored)
            .and_then(|context| self.decide_class_access(&class, self.output.surface(), &context));
        obligations.is_some_and(|obligations| preserves_observation_times(&class, &obligations))
    }

    /// How widely other hubs have witnessed the object's log entry. Computed only if a policy rule needs it.
    fn load_anchoring_level_if_needed(&self, handle: &ObjectHandle) -> Option<Anchoring> {
        if !self.engine.reads_anchoring() || handle.is_draft() {
            return None;
        }
        let ObjectRef { log, index, .. } = handle.object;
        let look_up = || LogConfirmations::load(&self.log.store, &self.log.membership.snapshot(), &log).ok();
        self.confirmations.lock().entry(log).or_insert_with(look_up).as_ref()?.anchoring_level(index)
    }

    /// The facts that policy needs besides the marking: the object's origin and the time it was stored.
    fn build_context(&self, origin: &HubId, stored: UnixSeconds) -> Option<DecisionContext> {
        let snapshot = self.log.membership.snapshot();
        let own_country = snapshot.roster.hub(&self.log.me)?.country;
        let origin = match *origin == self.log.me {
            true => None,
            false => Some(OriginHub { hub: *origin, country: snapshot.roster.hub(origin)?.country }),
        };
        Some(DecisionContext {
            object: ObjectFacts { origin, logged: Some(stored), ..ObjectFacts::default() },
            ..DecisionContext::new(self.log.now(), own_country)
        })
    }

    /// Decides on a marking class, with the operator's default in place of an assumed PAP:AMBER.
    fn decide_with_default_pap(
        &self,
        class: &MarkingClass,
        default_pap: Option<Pap>,
        context: &DecisionContext,
    ) -> Option<BTreeSet<Obligation>> {
        let with_pap = |pap: Pap| MarkingClass { pap, ..class.clone() };
        let defaulted = if class.pap == Pap::Amber { default_pap.map(with_pap) } else { None };
        let class = defaulted.as_ref().unwrap_or(class);
        if !self.ignores_pap {
            return self.decide_class_access(class, self.output.surface(), context);
        }

        // The principal must be allowed to read the class as it is, and to get it on this surface but for its PAP.
        let mut obligations = self.decide_class_access(class, ExportSurface::Misp, context)?;
        obligations.extend(self.decide_class_access(
            &with_pap(class.pap.min(Pap::Green)),
            self.output.surface(),
            context,
        )?);
        Some(obligations)
    }

    /// Decides whether the client may see those parts of an object that share one set of handling rules (`class`),
    /// such as all of its TLP:AMBER parts. `surface` is the kind of output in which they would appear. Returns the
    /// redactions to apply first, such as removing comments, or `None` if the parts are hidden.
    fn decide_class_access(
        &self,
        class: &MarkingClass,
        surface: ExportSurface,
        context: &DecisionContext,
    ) -> Option<BTreeSet<Obligation>> {
        // The answer can change when an embargo ends or the retention runs out, so cached results must expire by then.
        for deadline in [class.not_before, class.destroy_by] {
            if let Some(deadline) = deadline
                && deadline > context.now
            {
                self.expires.fetch_min(deadline.0, Ordering::Relaxed);
            }
        }

        // Two limits hold whatever policy says: TLP:RED must be asked for explicitly, and the output must accept
        // such parts.
        let is_unrequested_red = class.tlp == Tlp::Red && !self.includes_red;
        if is_unrequested_red || !self.output.admits_class(class, context.now) {
            return None;
        }

        // Ask for the permit that every reader needs. A person only reads; a system acts on what it fetches and passes it on.
        let client = &self.client;
        let input = match (client.kind, surface) {
            (ClientKind::Person, ExportSurface::Misp) => {
                DecisionInput::serve(class.clone(), client.clone(), context.clone())
            }
            _ => DecisionInput::export(class.clone(), client.clone(), surface, context.clone()),
        };
        let mut obligations = self.evaluate_policy(&input)?;

        // Training and a named exit each need a further permit, whose redactions apply too.
        if self.is_training {
            let training = DecisionInput::train(class.clone(), client.clone(), context.clone());
            obligations.extend(self.evaluate_policy(&training)?);
        }
        if let Some(exit) = self.output.exit_surface(class) {
            let leaving = DecisionInput::export(class.clone(), client.clone(), exit, context.clone());
            obligations.extend(self.evaluate_policy(&leaving)?);
        }

        Some(obligations)
    }

    fn evaluate_policy(&self, input: &DecisionInput) -> Option<BTreeSet<Obligation>> {
        let decision = self.engine.decide(input);
        // Reads have no approval workflow, so hide anything that needs a second person's approval.
        let is_served = decision.is_permit() && !decision.obligations.contains(&Obligation::SecondPerson);
        is_served.then(|| decision.obligations.clone())
    }
}
