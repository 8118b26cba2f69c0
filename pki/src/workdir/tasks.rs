//! Works out what waits for whom, and who needs the holder's packet next.

use std::collections::BTreeSet;
use std::path::Path;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::ENROLMENT_SECONDS_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::roster::HubEntry;
use serde::Serialize;
use serde_json::json;

use super::pending::{PendingInvitation, PendingJoinRequest};
use super::state::{ConsortiumState, MergedInput};
use super::{Workdir, expiry};
use crate::ceremony::{self, CeremonyProgress, ISSUING, NO_RENEWAL_WARNING, ROOT};
use crate::error::Result;
use crate::report::CommandReport;
use crate::{clock, files};

/// Tells the root in force from its successor, which has the same role.
pub(super) const OLD_ROOT: &str = "the old root";
const CONTINUE: &str = "cresset-pki continue";

/// The pending tasks and this key holder's next command.
#[derive(Default)]
pub(super) struct TaskOverview {
    pub(super) waiting: Vec<KeyholderTask>,
    pub(super) warnings: Vec<String>,
    pub(super) next: Option<String>,
    /// The first other key holder who can advance a task with this holder's packet.
    pub(super) reader: Option<String>,
    /// Whether that reader has yet to create a working directory.
    pub(super) needs_init: bool,
}

#[derive(Serialize)]
pub(super) struct KeyholderTask {
    what: String,
    /// Roles that can act.
    who: Vec<String>,
    command: Option<String>,
}

impl TaskOverview {
    pub(super) fn from_input(workdir: &Workdir, input: &MergedInput) -> Result<Self> {
        let mut overview = Self { warnings: input.warnings.clone(), ..Self::default() };
        match &input.state {
            Some(state) => {
                overview.add_officer_tasks(workdir, state);
                overview.add_certificate_tasks(workdir, state);
                if state.roster().extensions().renewal.is_none() {
                    overview.warnings.push(NO_RENEWAL_WARNING.to_owned());
                }
                overview.warnings.extend(expiry::collect_warnings(workdir, state));
            }
            None => overview.add_founding_task(workdir)?,
        }
        let mut own = overview.waiting.iter().filter(|waiting| waiting.who.contains(&workdir.role));
        overview.next = own.find_map(|waiting| waiting.command.clone());
        Ok(overview)
    }

    /// The warnings and the waiting tasks.
    pub(super) fn format_lines(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.warnings.iter().map(|warning| format!("warning: {warning}")).collect();
        if !self.waiting.is_empty() {
            lines.push("Waiting".to_owned());
        }
        lines.extend(self.waiting.iter().map(|waiting| format!("  {}", waiting.what)));
        lines
    }

    pub(super) fn format_next_step(&self) -> String {
        let others = self.waiting.iter().find_map(|waiting| Some((&waiting.who, waiting.command.as_ref()?)));
        match (&self.next, others) {
            (Some(command), _) => format!("Next: you run `{command}`"),
            (None, Some((who, command))) => format!("Next: {}: `{command}`", who.join(", ")),
            (None, None) if self.warnings.is_empty() => "Next: nothing for you to do".to_owned(),
            (None, None) => "Next: check the warnings above".to_owned(),
        }
    }

    fn add_task(&mut self, what: String, who: Vec<String>, command: Option<&str>) {
        self.waiting.push(KeyholderTask { what, who, command: command.map(str::to_owned) });
    }

    /// Adds the one task of a key holder who has no verified roster yet: a founding step, or getting what is
    /// missing.
    fn add_founding_task(&mut self, workdir: &Workdir) -> Result<()> {
        let has_consortium_id = super::load_consortium_id()?.is_some();
        let has_shared_roster = workdir.shared_roster_path().exists();

        let (what, command) = match ceremony::load_progress(&workdir.exchange)? {
            Some(progress) if progress.waiting.is_some() && (has_consortium_id || !has_shared_roster) => {
                self.add_ceremony_task(workdir, progress);
                return Ok(());
            }
            Some(_) if has_consortium_id => ("founding: all steps are complete", CONTINUE),
            None if has_consortium_id => ("the roster is missing: ask an officer for a packet", CONTINUE),
            None if !has_shared_roster => ("the founding plan is missing: pass plan.toml or a packet", CONTINUE),

            // The consortium exists, but its files cannot be verified without its id.
            _ => (
                "ask an officer to tell you the consortium id; do not take it from the folder",
                "cresset-pki continue --consortium ID",
            ),
        };
        self.add_task(what.to_owned(), vec![workdir.role.clone()], Some(command));
        Ok(())
    }

    /// Adds the step for which a ceremony waits, and chooses who should get the holder's packet next.
    fn add_ceremony_task(&mut self, workdir: &Workdir, progress: CeremonyProgress) {
        let CeremonyProgress { name, waiting: Some((what, who)), is_first_step, has_renewal } = progress else {
            return;
        };
        if !has_renewal {
            self.warnings.push(NO_RENEWAL_WARNING.to_owned());
        }

        self.reader = if who.contains(&workdir.role) { None } else { who.first().cloned() };
        self.needs_init = is_first_step && self.reader.is_some();
        let command = if self.needs_init { "cresset-pki init --role ROLE --module FILE" } else { CONTINUE };
        self.add_task(format!("founding of `{name}`: {what} missing from {}", who.join(", ")), who, Some(command));
    }

    /// Adds to the to-do list everything that waits for the officers, who admit members and sign the member list
    /// (roster). A task says what is needed, who can do it, and with which command. Also sets `self.reader`, the
    /// officer to whom this user should next send their packet, the file with all pending documents.
    fn add_officer_tasks(&mut self, workdir: &Workdir, state: &ConsortiumState) {
        let roster = state.roster();
        let pending = &state.pending;

        let officers = list_officers_except(&roster, &BTreeSet::new());

        // Only one roster should be proposed at a time. While a proposal is open, tasks that need a new one
        // are listed without a command.
        let can_propose = pending.proposals.is_empty();
        let propose_command = can_propose.then_some(CONTINUE);
        if state.chain.is_disputed() {
            let what = "two conflicting rosters were signed; the next version must resolve them".to_owned();
            self.add_task(what, officers.clone(), can_propose.then_some("cresset-pki roster next"));
        }
        self.add_signing_tasks(state, &roster);

        for invitation in pending.invitations.values() {
            self.add_invitation_task(invitation, state);
        }
        for request in &pending.requests {
            self.add_join_request_task(request, &roster, can_propose);
        }

        // The officers' roles for which somebody has offered new keys.
        let successors: BTreeSet<_> = pending.offers.iter().map(|offer| offer.officer.role.as_str()).collect();
        self.add_key_change_tasks(state, &successors, propose_command);

        if state.chain.has_unconfirmed_authority() && !state.chain.is_disputed() && can_propose {
            let what = format!(
                "version {} changed the officers or the root, and is final only once another version follows it",
                roster.version()
            );
            self.add_task(what, officers.clone(), propose_command);
        }

        self.reader = self.choose_next_officer(&workdir.role, &successors);

        // This comes after the choice, because an officer needs nobody's packet to renew the roster.
        if state.is_roster_renewal_due() && can_propose {
            let what = format!("version {} of the roster is due for renewal", roster.version());
            self.add_task(what, officers, propose_command);
        }
    }

    /// Adds a task for each hub, officer (in `successors`) and root that wants new keys in the roster.
    fn add_key_change_tasks(&mut self, state: &ConsortiumState, successors: &BTreeSet<&str>, command: Option<&str>) {
        let roster = state.roster();
        let officers = list_officers_except(&roster, &BTreeSet::new());

        for renewal in state.pending.renewals.iter().filter(|renewal| renewal.new_keys.is_some()) {
            let file = format_path_in_parentheses(renewal.path.as_deref());
            self.add_task(format!("{}: asks for new keys{file}", renewal.domain), officers.clone(), command);
        }
        for recovery in state.pending.recoveries.iter().filter(|recovery| recovery.new_keys.is_some()) {
            let file = format_path_in_parentheses(recovery.path.as_deref());
            self.add_task(
                format!("{}: somebody asks to recover it on a new token{file}", recovery.domain),
                officers.clone(),
                command,
            );
        }
        for role in successors {
            let other_officers = list_officers_except(&roster, &BTreeSet::from([*role]));
            self.add_task(format!("{role}: offers new keys"), other_officers, command);
        }
        if !state.new_root.handovers.is_empty() {
            self.add_task("the root hands over to a new root".to_owned(), officers, command);
        }
    }

    /// Adds a to-do item for each proposed version of the member list, which says who has signed it and who can act
    /// on it. A proposal needs a quorum of the officers' signatures. Warns of a deadlock: with a quorum of three,
    /// for example, four officers who are split evenly between two proposals can complete neither.
    fn add_signing_tasks(&mut self, state: &ConsortiumState, roster: &VerifiedRoster) {
        let proposals = &state.pending.proposals;
        // An officer who has signed one proposal cannot sign its rival.
        let committed: BTreeSet<_> = proposals.iter().flat_map(|proposal| proposal.signer_roles()).collect();
        let uncommitted = list_officers_except(roster, &committed);

        for proposal in proposals {
            // Rivals have the same version number, so add the first 16 digits of the digest.
            let title = format!("version {} ({:.16})", proposal.body.version, proposal.digest.to_string());
            let what = format!("{title}: {}", format_quorum_progress("signed", &proposal.signer_roles(), roster));

            // With a quorum, any officer can assemble it. Until then, it waits for those who may still sign.
            let roles = if proposal.has_quorum(roster) {
                list_officers_except(roster, &BTreeSet::new())
            } else {
                uncommitted.clone()
            };
            let command = if roles.is_empty() { None } else { Some(CONTINUE) };
            self.add_task(what, roles, command);
        }

        // The first proposal has the most signatures, so if it cannot reach a quorum, none can.
        if let Some(leading) = proposals.first()
            && leading.signatures.len() + uncommitted.len() < roster.body().quorum as usize
        {
            self.warnings
                .push("no proposal can reach a quorum; see the signing journal in docs/guides/pki.md".to_owned());
        }
    }

    /// An officer for the first task that only others can advance. Prefers one whose keys are not being replaced.
    fn choose_next_officer(&self, own_role: &String, successors: &BTreeSet<&str>) -> Option<String> {
        let task = self.waiting.iter().find(|task| task.command.is_some() && !task.who.contains(own_role))?;
        task.who.iter().min_by_key(|role| successors.contains(role.as_str())).cloned()
    }

    /// Adds what waits for the root and for the issuing CA.
    fn add_certificate_tasks(&mut self, workdir: &Workdir, state: &ConsortiumState) {
        let roster = state.roster();
        let is_issuing = workdir.role == ISSUING;
        let issuing = vec![ISSUING.to_owned()];

        if !state.new_root.offers.is_empty() {
            self.add_task("a new root is offered".to_owned(), vec![OLD_ROOT.to_owned()], Some(CONTINUE));
        }

        if state.certificates.issuing_request.is_some() {
            let what = "the issuing CA asks for its next certificate".to_owned();
            self.add_task(what, vec![ROOT.to_owned()], Some(CONTINUE));
            if is_issuing {
                self.reader = Some(ROOT.to_owned());
            }
        } else if state.certificates.is_issuing_renewal_due() {
            let what = "the issuing CA's certificate is due for renewal".to_owned();
            self.add_task(what, issuing.clone(), Some(CONTINUE));
        }

        // Remind the issuing CA of its service until the first hub has joined.
        if let Some(address) = roster.extensions().desk()
            && is_issuing
            && roster.hubs().is_empty()
        {
            let what =
                format!("hubs will renew their certificates at {address}: start the issuing service, unless it runs");
            self.add_task(what, issuing, Some("systemctl enable --now cresset-desk"));
        }

        self.add_hub_certificate_tasks(workdir, state);
    }

    /// Adds a to-do item for each active hub that needs a TLS certificate from the issuing CA. Only the holder of
    /// that CA knows for sure what has been issued, so other users get a cautious wording, or no item if the work
    /// may be done already.
    fn add_hub_certificate_tasks(&mut self, workdir: &Workdir, state: &ConsortiumState) {
        let roster = state.roster();
        let is_issuing = workdir.role == ISSUING;

        let has_service = roster.extensions().desk().is_some();

        for hub in roster.active_hubs() {
            let domain = &hub.domain;
            let has_certificate = state.certificates.newest_for_hub(hub).is_some();
            if state.find_key_to_certify(hub).is_some() && (is_issuing || !may_have_unseen_certificate(state, hub)) {
                let caveat = if is_issuing { "" } else { ", unless the issuing CA has issued it since" };
                self.add_task(
                    format!("{domain}: needs a certificate{caveat}"),
                    vec![ISSUING.to_owned()],
                    Some(CONTINUE),
                );
            } else if is_issuing && !has_certificate {
                // The member list has only the hash of the hub's key. Without the hub's request, the CA has no key
                // to certify.
                let remedy = if has_service { ", or let it run `cresset hub enrol finish --desk`" } else { "" };
                self.warnings.push(format!(
                    "{domain} has no certificate, and its request is missing: pass that or an officer's packet{remedy}"
                ));
            }
        }
    }

    /// Mentions an invitation that no open request answers.
    fn add_invitation_task(&mut self, invitation: &PendingInvitation, state: &ConsortiumState) {
        let signed = &invitation.signed;
        let domain = &signed.terms.domain;
        if state.roster().hub_by_domain(domain).is_some_and(|hub| hub.status.in_standing())
            || state.pending.requests.iter().any(|request| request.applicant.answers(signed))
        {
            return;
        }

        let progress = match &invitation.rejection {
            Some((body, _)) => format!("rejected by {}: {}", body.role, body.reason.as_deref().unwrap_or_default()),
            None => "its request has not arrived".to_owned(),
        };
        self.add_task(format!("{domain}: invited by {}; {progress}", signed.signature.role), Vec::new(), None);
    }

    fn add_join_request_task(&mut self, request: &PendingJoinRequest, roster: &VerifiedRoster, can_propose: bool) {
        let name = request.applicant.display_name();
        let file = format_path_in_parentheses(request.path.as_deref());
        let approved = request.approver_roles();
        if let Some(rejection) = request.rejection() {
            let reason = rejection.reason.as_deref().unwrap_or_default();
            self.add_task(format!("{name}: rejected by {}: {reason}{file}", rejection.role), Vec::new(), None);
            return;
        }
        if let Some(inviter) = &request.invited_by {
            let what = format!("{name}: invited by {inviter}; each officer who signs calls it for its code");
            self.add_task(what, list_officers_except(roster, &BTreeSet::new()), can_propose.then_some(CONTINUE));
            return;
        }

        let ends = clock::format_date(UnixSeconds(request.applicant.created().0.saturating_add(ENROLMENT_SECONDS_MAX)));
        let what = format!(
            "{name}: {}; the request expires on {ends}{file}",
            format_quorum_progress("approved", &approved, roster)
        );
        if request.is_approved(roster) {
            self.add_task(what, list_officers_except(roster, &BTreeSet::new()), can_propose.then_some(CONTINUE));
        } else {
            self.add_task(what, list_officers_except(roster, &approved), Some(CONTINUE));
        }
    }
}

/// Whether the hub may have a certificate that only the issuing CA knows of: one from the issuing service, or one
/// inside an encrypted welcome file.
fn may_have_unseen_certificate(state: &ConsortiumState, hub: &HubEntry) -> bool {
    let has_service = state.roster().extensions().desk().is_some();
    let has_only_welcome = state.certificates.newest_for_hub(hub).is_none() && state.pending.welcomed.contains(&hub.id);
    has_service || has_only_welcome
}

fn format_path_in_parentheses(path: Option<&Path>) -> String {
    path.map_or_default(|path| format!(" ({})", files::quote_path(path)))
}

/// Formats progress towards a quorum, like `approved by officer-1; needs 1 of officer-2, officer-3`.
pub(super) fn format_quorum_progress(verb: &str, roles: &BTreeSet<&str>, roster: &VerifiedRoster) -> String {
    let names = if roles.is_empty() { "nobody".to_owned() } else { Vec::from_iter(roles.iter().copied()).join(", ") };
    match (roster.body().quorum as usize).saturating_sub(roles.len()) {
        0 => format!("{verb} by {names}"),
        missing => format!("{verb} by {names}; needs {missing} of {}", list_officers_except(roster, roles).join(", ")),
    }
}

fn list_officers_except(roster: &VerifiedRoster, roles: &BTreeSet<&str>) -> Vec<String> {
    let officers = roster.body().officers.iter().map(|officer| officer.role.clone());
    officers.filter(|role| !roles.contains(role.as_str())).collect()
}

/// The reader who imports a new roster.
pub(super) const ANY_HUB: &str = "any hub";

/// What `init` or `continue` has done.
#[derive(Default)]
pub(super) struct StepOutcome {
    pub(super) done: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Who needs the packet, in order.
    readers: Vec<PacketReader>,
    /// What still waits.
    pub(super) overview: TaskOverview,
}

struct PacketReader {
    name: String,
    command: String,
}

impl StepOutcome {
    pub(super) fn add_packet_recipient(&mut self, name: &str, command: &str) {
        if self.readers.iter().all(|reader| reader.name != name) {
            self.readers.push(PacketReader { name: name.to_owned(), command: command.to_owned() });
        }
    }

    /// Returns whether there was such a reader.
    pub(super) fn remove_packet_recipient(&mut self, name: &str) -> bool {
        let before = self.readers.len();
        self.readers.retain(|reader| reader.name != name);
        self.readers.len() < before
    }

    /// Returns whether another officer was to get the packet.
    pub(super) fn remove_next_officer(&mut self) -> bool {
        self.overview.reader.clone().is_some_and(|role| self.remove_packet_recipient(&role))
    }

    /// Adds a key holder who continues with the packet.
    pub(super) fn add_keyholder_as_recipient(&mut self, role: &str) {
        self.add_packet_recipient(role, "cresset-pki continue PACKET");
    }

    pub(super) fn into_report(self, packet: &Path) -> CommandReport {
        let Self { done, mut warnings, readers, mut overview } = self;
        overview.warnings.retain(|warning| !warnings.contains(warning));
        warnings.append(&mut overview.warnings);
        overview.warnings = warnings;

        let names: Vec<_> = readers.iter().map(|reader| &reader.name).collect();
        let json = json!({
            "done": done, "waiting": overview.waiting, "warnings": overview.warnings, "next": overview.next,
            "packet": packet.exists().then_some(packet), "readers": names,
        });

        let mut lines = [done, overview.format_lines()].concat();

        // Consecutive readers who run the same command share a line.
        for group in readers.chunk_by(|a, b| a.command == b.command) {
            let names: Vec<_> = group.iter().map(|reader| reader.name.as_str()).collect();
            let command = group.first().map_or("", |reader| reader.command.as_str());
            lines.push(format!("Next: give {} to {}: `{command}`", files::quote_path(packet), names.join(", ")));
        }

        if readers.is_empty() || overview.next.is_some() {
            lines.push(overview.format_next_step());
        }
        CommandReport::new(lines, json)
    }
}
