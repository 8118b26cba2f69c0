//! Plans which hub receives which view of an object, and explains a plan that releases nothing.

use std::collections::BTreeSet;

use cresset_interop::intake::{IntakeSummary, StatedLabel};
use cresset_interop::{Format, ParsedObject, Warning};
use cresset_policy::plan::{HubPlan, ReleaseOrigin};
use cresset_policy::{Addressing, Engine, Lane, Recipient, ReleaseAudit, ReleasePlan, plan_release_in};
use cresset_protocol::ids::{HubId, ObjectVersion, RosterDigest};
use cresset_protocol::object::cti::{CtiObject, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::sector::Sectors;

use super::repeat;
use crate::membership::MembershipSnapshot;
use crate::order::{PublishParameters, describe_misp_distribution};
use crate::parallel;
use crate::publish::intake::normalise::parse_and_mark;
use crate::publish::intake::{destroy_by, marking, related};
use crate::publish::terms::{ResolvedTerms, TermsResolver};
use crate::publish::versions::classes::{find_deferred_classes, released_classes};
use crate::publish::versions::history::address_only_followers;
use crate::publish::{Derivation, PlannedPublish, PublishError, Publisher, ReleaseObstacle, derived};
use crate::review::quality::QualityFindings;
use crate::review::{Cause, unresolved_restriction_fingerprints};

/// Parses a document and plans each object in it.
pub fn parse_and_plan(
    service: &Publisher,
    native: &[u8],
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot)?;
    plan_document(service, &snapshot, &engine, native, parameters)
}

/// Plans a document with the given policy engine. Only dry runs may pass an engine other than the active one.
pub(in crate::publish) fn plan_document(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let format = service.find_format(parameters.media_type.as_deref());
    let objects = parse_and_mark(service, engine, format, native)?;
    let stated = Vec::from_iter(objects.iter().map(|parsed| (parsed.object.version, parsed.object.native_digest)));
    let mut plans = plan_objects(service, snapshot, engine, native, objects, parameters)?;

    // A repeat first takes the version that the hub gave it last time, and then, if it changes that, the next one.
    for _ in 0..2 {
        let versions = Vec::from_iter(stated.iter().map(|(version, _)| *version));
        let Some(renumbered) = repeat::renumber(service, format, &plans, &versions, parameters)? else { break };
        drop(plans);

        let document = format.amend(native.to_vec(), &renumbered.edits)?;
        let mut objects = parse_and_mark(service, engine, format, &document)?;
        for ((parsed, edit), (_, digest)) in objects.iter_mut().zip(&renumbered.edits).zip(&stated) {
            // Some formats cannot carry the version. The digest stays that of the document that was submitted.
            parsed.object.version = edit.timestamp.map_or(parsed.object.version, ObjectVersion);
            parsed.object.native_digest = *digest;
        }
        plans = plan_objects(service, snapshot, engine, &document, objects, &renumbered.parameters)?;
    }

    add_causes_of_identity(service, &mut plans, parameters)?;
    Ok(plans)
}

/// Lets an object wait that may replace a stored list, or that follows a withdrawal.
fn add_causes_of_identity(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    parameters: &PublishParameters,
) -> Result<(), PublishError> {
    service.suppressions.record_pending_withdrawals_and_corrections()?;
    for planned in plans {
        let object = &planned.parsed.object;
        let amended = parameters.amendments.get(&(object.uuid, object.version));
        if amended.is_some_and(|amended| amended.resembles == Some(object.uuid)) {
            planned.causes.push(Cause::SameList(object.uuid));
        }
        if service.suppressions.follows_withdrawal(object, amended.is_some_and(|amended| amended.has_derived_uuid))? {
            planned.causes.push(Cause::Withdrawn);
        }
    }
    Ok(())
}

/// Plans the parsed objects of the document `native`, checks their quality, and explains those that go to no hub.
pub(in crate::publish) fn plan_objects(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    objects: Vec<ParsedObject>,
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let format = service.find_format(parameters.media_type.as_deref());

    let planner = Planner::new(service, snapshot, engine, parameters)?;
    let mut plans = planner.plan_all(objects, parameters, Planner::mark_and_plan_object)?;
    if related::format_has_cross_document_dependencies(format) {
        for planned in &mut plans {
            let quoted = related::find_quoted_documents(service, &planned.parsed.object)?;
            derived::attach_quoted_inputs(service, planned, quoted)?;
            planner.add_input_sectors(planned, parameters)?;
        }
    }

    // Run the quality checks on all plans in parallel, and record the findings in each.
    let schema = format.schema();
    let benign_values = service.benign.get_or_rebuild_guard();
    parallel::PUBLISH.map(plans.iter_mut().collect(), |planned: &mut PlannedPublish| {
        planned.quality = service.checks.check_object(&benign_values, schema, &planned.parsed.object, &planned.plan);
    });

    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        explain_unreleased_plans(format, native, &mut plans, parameters)?;
    }
    Ok(plans)
}

/// Records in each plan without recipients why it has none.
fn explain_unreleased_plans(
    format: &dyn Format,
    native: &[u8],
    plans: &mut [PlannedPublish],
    parameters: &PublishParameters,
) -> Result<(), PublishError> {
    for (planned, event) in plans.iter_mut().zip(format.summarise(native)?) {
        if !planned.plan.releases_nothing() {
            continue;
        }

        let stated = find_stated_tlp(planned, &event);
        let mut obstacle = find_inherited_obstacle(planned, parameters)
            .or_else(|| find_obstacle_options_cannot_fix(planned))
            .unwrap_or_else(|| explain_obstacle_with_remedies(planned, &event, stated));
        obstacle.stated = stated;

        if marking::is_matching_requested(&planned.parsed.object, parameters) {
            // A matchable object is meant to stay local, so do not ask a reviewer about its distribution.
            obstacle.distribution = None;
        }
        planned.obstacle = Some(obstacle);
    }
    Ok(())
}

/// Plans an object that was marked before, as it is, under the roster and policy in force.
pub fn plan_already_marked_object(
    service: &Publisher,
    object: ParsedObject,
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot)?;
    Planner::new(service, &snapshot, &engine, parameters)?.plan_all(vec![object], parameters, Planner::plan_object)
}

pub(in crate::publish) struct Planner<'a> {
    pub(in crate::publish) service: &'a Publisher,
    pub(in crate::publish) engine: &'a Engine,
    roster: RosterDigest,
    recipients: Vec<Recipient>,
    origin: ReleaseOrigin,
    terms: TermsResolver<'a>,
}

impl<'a> Planner<'a> {
    pub(in crate::publish) fn new(
        service: &'a Publisher,
        snapshot: &'a MembershipSnapshot,
        engine: &'a Engine,
        parameters: &PublishParameters,
    ) -> Result<Self, PublishError> {
        let own = snapshot.roster.hub(&service.me).ok_or(PublishError::NotListed)?;
        if parameters.urgent {
            service.log.urgency.record_urgent_work();
        }
        let lane = if parameters.urgent { Lane::Urgent } else { Lane::Normal };
        let origin = ReleaseOrigin {
            source: parameters.source.clone(),
            sectors: Sectors::default(),
            hub: service.me,
            country: own.country,
            now: service.log.now(),
            lane,
        };
        let recipients = list_possible_recipients(snapshot, &service.me);
        let terms = TermsResolver { service, snapshot, engine };
        Ok(Self { service, engine, roster: snapshot.roster.digest(), recipients, origin, terms })
    }

    fn plan_all(
        &self,
        objects: Vec<ParsedObject>,
        parameters: &PublishParameters,
        plan: fn(&Self, ParsedObject, &PublishParameters) -> Result<PlannedPublish, PublishError>,
    ) -> Result<Vec<PlannedPublish>, PublishError> {
        let _prefetch = self.service.store.prefetch_records(objects.iter().map(|parsed| parsed.object.uuid));
        let planned = parallel::PUBLISH.map(objects, |parsed| plan(self, parsed, parameters));
        let mut plans = planned.into_iter().collect::<Result<Vec<PlannedPublish>, PublishError>>()?;
        derived::attach_inputs(self.service, &mut plans, parameters.derived_from.as_deref())?;
        plans.iter_mut().try_for_each(|planned| self.add_input_sectors(planned, parameters))?;
        Ok(plans)
    }

    /// Like [`Self::plan_object`], for a new document. Some terms become part of its markings.
    fn mark_and_plan_object(
        &self,
        mut parsed: ParsedObject,
        parameters: &PublishParameters,
    ) -> Result<PlannedPublish, PublishError> {
        let mut resolved = self.terms.resolve(&parsed.object, parameters)?;
        destroy_by::apply_earliest_destroy_by(self.service, &mut parsed.object, parameters, &resolved.terms)?;
        if marking::is_matching_requested(&parsed.object, parameters) {
            marking::add_matching_purpose(&mut parsed.object)?;
        }

        if parameters.source.is_none() {
            resolved.bound_revision();
        }
        self.plan_under_terms(parsed, parameters, resolved, Sectors::default())
    }

    /// Lets policy decide which hub gets which parts of an object. The result, the plan, is returned together with
    /// the object and passes through the later steps of publishing. Nothing is sent or stored here.
    pub(super) fn plan_object(
        &self,
        parsed: ParsedObject,
        parameters: &PublishParameters,
    ) -> Result<PlannedPublish, PublishError> {
        let resolved = self.terms.resolve(&parsed.object, parameters)?;
        self.plan_under_terms(parsed, parameters, resolved, Sectors::default())
    }

    /// Decides a derived object again if its inputs are about further sectors.
    fn add_input_sectors(
        &self,
        planned: &mut PlannedPublish,
        parameters: &PublishParameters,
    ) -> Result<(), PublishError> {
        let found = planned.plan.audit.victim_sectors();
        if found.union(planned.input_sectors) != found {
            let table = &planned.plan.audit;
            let addressing = PublishParameters::from_release_audit(table, None).addressing;
            let source = table.situation.object.source.clone();
            let origin = ReleaseOrigin { source, sectors: planned.input_sectors, ..self.origin };
            planned.plan = self.plan_release(&planned.parsed.object, parameters, &addressing, origin)?;
        }
        Ok(())
    }

    /// Asks policy about an object that is about the sectors in `origin`, besides those that it names and those of the assets in it.
    fn plan_release(
        &self,
        object: &CtiObject,
        parameters: &PublishParameters,
        addressing: &Addressing,
        mut origin: ReleaseOrigin,
    ) -> Result<ReleasePlan, PublishError> {
        let schema = self.service.catalog.formats.schema(&object.media_type);
        origin.sectors = origin.sectors.union(self.service.detectors().assets.find_sectors(schema, &object.units));
        let plan_for = |addressing: &Addressing| {
            plan_release_in(schema, self.engine, object, &self.recipients, addressing, &origin)
        };

        let plan = plan_for(addressing)?;
        if parameters.is_for_file_without_uuid() && withholds_all_values(self.engine, &plan) {
            // The rest of a list is an empty event. It goes to nobody, and the rules on its values remain the reason.
            let hubs = plan.hubs.into_iter().map(|hub| HubPlan { released: [].into(), view: None, ..hub }).collect();
            return Ok(ReleasePlan { hubs, ..plan_for(&Addressing { only: true, ..Addressing::default() })? });
        }

        match parameters.followers.as_ref().and_then(|followers| address_only_followers(&plan.audit, followers)) {
            Some(addressing) => Ok(plan_for(&addressing)?),
            None => Ok(plan),
        }
    }

    /// Plans a stored version with the addressing and sectors of its `earlier` release.
    pub(in crate::publish) fn plan_like_release(
        &self,
        mut object: CtiObject,
        earlier: &ReleaseAudit,
    ) -> Result<PlannedPublish, PublishError> {
        // If the default label of its source has changed, the object no longer matches its root, and is refused.
        self.engine.label(&mut object);

        let parameters = PublishParameters::from_release_audit(earlier, None);
        let mut resolved = self.terms.resolve(&object, &parameters)?;
        resolved.addressing.to.retain(|named| self.recipients.iter().any(|recipient| recipient.hub == *named));

        let parsed = ParsedObject { object, warnings: Vec::new() };
        self.plan_under_terms(parsed, &parameters, resolved, earlier.victim_sectors())
    }

    fn plan_under_terms(
        &self,
        mut parsed: ParsedObject,
        parameters: &PublishParameters,
        ResolvedTerms { addressing, terms, are_stored }: ResolvedTerms,
        sectors: Sectors,
    ) -> Result<PlannedPublish, PublishError> {
        let origin = ReleaseOrigin { source: terms.source.clone(), sectors, ..self.origin };
        let plan = self.plan_release(&parsed.object, parameters, &addressing, origin)?;

        // Carry over what the publisher's options changed, such as an added label, for the response and the audit
        // record.
        let amended = parameters.amendments.get(&(plan.object, plan.version));
        parsed.warnings.extend(amended.and_then(|amended| amended.warning.clone()));

        Ok(PlannedPublish {
            roster: self.roster,
            terms: are_stored.then(|| Box::new(terms)),
            parsed,
            plan,
            overrides: amended.and_then(|amended| amended.overrides),

            // Later steps fill in the rest.
            quality: QualityFindings::default(),
            seed: None,
            foreign: None,
            obstacle: None,
            suppressed: None,
            derivation: Derivation::None,
            causes: Vec::new(),
            is_edition: false,
            input_sectors: Sectors::default(),
            history: None,
            store_unreleased: false,
            is_kept: false,
            earlier_holders: Vec::new(),
            has_unknown_holders: false,
            superseded: None,
            has_unjournaled_openings: false,
            is_kept_here: false,
        })
    }
}

/// Whether a plan releases an object without any of its values, counting what blocked and suspended hubs get later.
fn withholds_all_values(engine: &Engine, plan: &ReleasePlan) -> bool {
    let table = &plan.audit;
    let values = plan.units.iter().zip(table.unit_classes()).filter(|(unit, _)| unit.kind == UnitKind::Attribute);
    let value_classes = BTreeSet::from_iter(values.map(|(_, class)| class));
    if value_classes.is_empty() || plan.releases_nothing() {
        return false;
    }

    let mut given = BTreeSet::new();
    for (position, recipient) in table.recipients.iter().enumerate() {
        given.extend(released_classes(table, position));
        given.extend(find_deferred_classes(engine, table, recipient));
    }
    value_classes.into_iter().filter_map(|class| table.classes.get(class as usize)).all(|class| !given.contains(class))
}

/// Every hub that could be a recipient, as policy sees it.
pub fn list_possible_recipients(snapshot: &MembershipSnapshot, me: &HubId) -> Vec<Recipient> {
    let others = snapshot.roster.hubs().iter().filter(|hub| hub.id != *me);
    others
        .map(|hub| Recipient {
            hub: hub.id,
            country: hub.country,
            jurisdiction: hub.jurisdiction,
            domain: hub.domain.clone(),
            status: snapshot.status(hub),
            roles: hub.roles.clone(),
            groups: snapshot.groups_and_aliases_of(hub),
            pq: hub.pq,
            refused_by: snapshot.groups_rejecting_hub_key_storage(hub),
        })
        .collect()
}

/// Baseline rules that follow from the event's own label, distribution and addressing.
const HANDLING_RULES: [&str; 7] = [
    "unlabelled-not-addressed",
    "amber-not-addressed",
    "amber-strict-not-addressed",
    "red-not-named",
    "outside-group",
    "look-alike-label",
    "unknown-label",
];

const REVIEW_COMMAND: &str = "cresset review answer ID --label COLOUR --reason TEXT";
const WHY_NOT_COMMAND: &str = "cresset policy why-not FILE HUB";

fn new_obstacle(reason: &str, command: Option<&str>) -> ReleaseObstacle {
    ReleaseObstacle { reason: reason.to_owned(), command: command.map(str::to_owned), distribution: None, stated: None }
}

/// The TLP that an event's tags state.
fn find_stated_tlp(planned: &PlannedPublish, event: &IntakeSummary) -> Option<Tlp> {
    let marking = &planned.parsed.object.marking;
    // A TLP colour inside another tag also counts. MISP distribution 1 implies TLP:AMBER+STRICT, but is not a label.
    let is_from_tags = !marking.tlp_is_default && (event.distribution != Some(1) || marking.tlp == Tlp::Red);
    match event.label {
        StatedLabel::Unreadable => None,
        _ if is_from_tags => Some(marking.tlp),
        StatedLabel::Tag(tlp) => Some(tlp),
        StatedLabel::Absent | StatedLabel::InText(_) => None,
    }
}

/// Finds a limit of the earlier version that keeps this one from every hub.
fn find_inherited_obstacle(planned: &PlannedPublish, parameters: &PublishParameters) -> Option<ReleaseObstacle> {
    let terms = planned.terms.as_deref()?;
    if parameters.destroy_by.is_none() && terms.destroy_by.is_some_and(|time| time <= planned.plan.audit.situation.now)
    {
        let reason = "the destroy-by time of its earlier version has passed";
        return Some(new_obstacle(reason, Some("cresset publish --destroy-by none FILE")));
    }

    // A label that is in doubt needs an answer first.
    if parameters.states_recipients() || !terms.addressing.only || !planned.plan.unclear().is_empty() {
        return None;
    }
    if terms.addressing.to.is_empty() && terms.addressing.groups.is_empty() {
        return Some(new_obstacle("it was limited to this hub before", Some("cresset publish --to all FILE")));
    }
    let reason = "it is marked more strictly than anything that its recipients got before";
    is_above_ceiling(planned).then(|| new_obstacle(reason, Some("cresset publish --to HUB FILE")))
}

/// Whether inherited or standing recipients do not count for an object.
fn is_above_ceiling(planned: &PlannedPublish) -> bool {
    let object = &planned.parsed.object;
    planned.plan.audit.ceiling().is_some_and(|ceiling| !ceiling.covers(&(&object.marking).into(), object.kind))
}

/// Finds a reason for releasing nothing that the options `--label`, `--distribution` and `--to` would not remove.
fn find_obstacle_options_cannot_fix(planned: &PlannedPublish) -> Option<ReleaseObstacle> {
    if planned.plan.hubs.is_empty() {
        return Some(new_obstacle("there is no other hub", None));
    }

    if let Some(obstacle) = planned.parsed.warnings.iter().find_map(explain_warning) {
        return Some(obstacle);
    }

    // Only a list without values is kept from a hub that may have its container.
    let mut first_held = planned.plan.hubs.iter().filter_map(|hub| hub.held.first());
    if let Some(rule) = first_held.find(|held| held.unit > 0).and_then(|held| held.rules.first()) {
        let command = if planned.plan.unclear().is_empty() { WHY_NOT_COMMAND } else { "cresset review list" };
        return Some(new_obstacle(&format!("none of its values may leave ({})", rule.words), Some(command)));
    }

    if let Some(explanation) = describe_blocking_rules(planned) {
        return Some(new_obstacle(&explanation, Some(WHY_NOT_COMMAND)));
    }

    if planned.parsed.object.marking.held.is_some() && !unresolved_restriction_fingerprints(&planned.parsed).is_empty()
    {
        let reason = "its text hints at a restriction that its label does not cover";
        return Some(new_obstacle(reason, Some(REVIEW_COMMAND)));
    }
    None
}

/// The obstacle that a parser's warning stands for, if any.
fn explain_warning(warning: &Warning) -> Option<ReleaseObstacle> {
    match warning {
        Warning::NotInspected { reason, is_accepted: false } => {
            let reason = format!("the hub could not scan the file for labels: {reason}");
            Some(new_obstacle(&reason, Some("cresset publish --not-inspected FILE")))
        }
        Warning::UnclearSignInFile => Some(new_obstacle("a column or property may restrict it", Some(REVIEW_COMMAND))),
        _ => None,
    }
}

/// The reasons for which an event is withheld, and the command-line option that removes each.
#[derive(Default)]
struct Remedies {
    reasons: Vec<String>,
    options: Vec<String>,
}

impl Remedies {
    fn add_remedy(&mut self, reason: &str, option: &str) {
        self.reasons.push(reason.to_owned());
        self.options.push(option.to_owned());
    }

    /// Suggests `--label` if that would help. Returns the TLP that it takes from the event's text, if it does.
    fn suggest_label(&mut self, event: &IntakeSummary, needs_label: bool, assumed: Tlp) -> Option<Tlp> {
        match event.label {
            // No colour is suggested: the label may well mean TLP:RED.
            StatedLabel::Unreadable => self.add_remedy("it has a label that cannot be read", "--label COLOUR"),
            StatedLabel::InText(tlp) if needs_label => {
                let option = format!("--label {}", tlp.label().trim_start_matches("TLP:").to_lowercase());
                self.add_remedy(&format!("it has no TLP tag, but its text says {tlp}"), &option);
                return Some(tlp);
            }
            StatedLabel::Absent if needs_label && assumed > Tlp::Green => {
                self.add_remedy("it has no TLP label", "--label green")
            }
            _ => {}
        }
        None
    }
}

/// Explains to a publisher why no hub would get their event, and suggests a command that would share it. For
/// example, a TLP:AMBER event needs `--to HUB`. It looks at the label, the MISP distribution and the recipients in
/// turn. `stated` is the TLP in the event's own tags.
fn explain_obstacle_with_remedies(
    planned: &PlannedPublish,
    event: &IntakeSummary,
    stated: Option<Tlp>,
) -> ReleaseObstacle {
    let marking = &planned.parsed.object.marking;
    let is_addressed = has_eligible_recipients(planned, stated);
    let needs_label = stated.is_none() && !is_addressed;

    // Would a label help?
    let mut remedies = Remedies::default();
    let label = remedies.suggest_label(event, needs_label, marking.tlp).or(stated);

    // Would a wider MISP distribution help? No option overrides a sharing group, so for that just give the reason.
    let blocking_distribution = find_blocking_distribution(event, stated, is_addressed);
    if let Some(level) = blocking_distribution {
        remedies.add_remedy(&describe_misp_distribution(level), "--distribution connected");
    } else if marking.groups.is_some() {
        let reason = "it is limited to a sharing group that has none of the recipients in it; choose another group or \
                      distribution in MISP and export it again";
        return new_obstacle(reason, None);
    }

    // Would naming the recipients?
    if !is_addressed
        && let Some(label) = label
        && label > Tlp::Green
    {
        remedies.add_remedy(&format!("{label} goes only to hubs that you name"), "--to HUB");
    }

    // If no option would help, quote the rules that withheld it.
    if remedies.options.is_empty() {
        return new_obstacle(&list_container_rules(planned).join("; "), Some(WHY_NOT_COMMAND));
    }

    let options = remedies.options.join(" ");
    let command = match event.label {
        StatedLabel::Unreadable => format!("cresset review answer ID {options} --reason TEXT"),
        _ => format!("cresset publish {options} FILE"),
    };

    ReleaseObstacle {
        reason: remedies.reasons.join(", and "),
        command: Some(command),

        // For TLP:RED, the distribution is not reported as something that the operator can override.
        distribution: if stated == Some(Tlp::Red) { None } else { blocking_distribution },
        stated,
    }
}

/// Whether hubs or groups are addressed. TLP:RED goes only to named hubs, so a group does not count for it.
fn has_eligible_recipients(planned: &PlannedPublish, stated: Option<Tlp>) -> bool {
    let table = &planned.plan.audit;
    let has_groups = !table.situation.addressed_groups.is_empty() && stated != Some(Tlp::Red);
    (has_groups || !table.named.is_empty()) && !is_above_ceiling(planned)
}

/// The MISP distribution of an event, if that keeps it at this hub.
fn find_blocking_distribution(event: &IntakeSummary, stated: Option<Tlp>, is_addressed: bool) -> Option<u8> {
    const OWN_ORGANISATION: u8 = 0;
    const THIS_COMMUNITY: u8 = 1;

    match event.distribution? {
        OWN_ORGANISATION => Some(OWN_ORGANISATION),
        // This implies TLP:AMBER+STRICT, which is irrelevant if the label already requires named recipients.
        THIS_COMMUNITY if !is_addressed && stated <= Some(Tlp::Green) => Some(THIS_COMMUNITY),
        _ => None,
    }
}

/// The text of the rules, if any, that would withhold the event from every hub regardless of its label.
fn describe_blocking_rules(planned: &PlannedPublish) -> Option<String> {
    let mut explanations = BTreeSet::new();
    for hub in &planned.plan.hubs {
        let rules = &hub.held.first()?.rules;
        explanations.insert(rules.iter().find(|rule| !HANDLING_RULES.contains(&rule.id.as_str()))?.words.as_str());
    }
    Some(Vec::from_iter(explanations).join("; "))
}

fn list_container_rules(planned: &PlannedPublish) -> Vec<&str> {
    let rules = planned.plan.hubs.iter().filter_map(|hub| hub.held.first()?.rules.first());
    Vec::from_iter(rules.map(|rule| rule.words.as_str()).collect::<BTreeSet<_>>())
}
