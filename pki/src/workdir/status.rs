//! `cresset-pki status`: members, expiry dates, pending tasks and the next command. Needs no PIN.

use std::collections::BTreeSet;
use std::path::Path;

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::limits::{CLOCK_SKEW_SECONDS_MAX, ENROLMENT_SECONDS_MAX};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde::Serialize;
use serde_json::json;

use super::pending::{PendingExchangeFiles, PendingJoinRequest};
use super::{Workdir, expiry};
use crate::authority::HUB_DAYS;
use crate::ceremony::{self, CeremonyProgress, ISSUING};
use crate::certificate::not_after;
use crate::clock::DAY;
use crate::error::Result;
use crate::report::CommandReport;
use crate::roster::SuspendedHubs;
use crate::{clock, files, issuing, roster};

const CONTINUE: &str = "cresset-pki continue";
/// Expiry dates shown in text output. Due dates are always shown, and `--json` lists all.
const DATES_SHOWN: usize = 8;

pub(crate) fn run() -> Result<CommandReport> {
    let workdir = Workdir::require()?;
    let chain = workdir.chain()?;
    let now = clock::now();
    let outlook = TaskOverview::of(&workdir, chain.as_ref())?;
    let mut lines = vec![format!("You are `{}`.", workdir.role)];
    let mut members = None;
    let mut dates = Vec::new();
    if let Some(chain) = &chain {
        let suspended = SuspendedHubs::find(chain, &[], &[&workdir.exchange, Path::new(".")])?;
        lines.extend(roster::describe(chain, &suspended, now));
        members = Some(roster::to_json(chain, &suspended, now));
        let all = expiry::all(&workdir, &chain.effective())?;
        let shown: Vec<_> = all.iter().enumerate().filter(|(at, one)| *at < DATES_SHOWN || one.is_due(now)).collect();
        lines.push("Expiry dates".to_owned());
        lines.extend(shown.iter().map(|(_, one)| one.line(now)));
        lines.extend((all.len() > shown.len()).then(|| format!("  and {} later ones", all.len() - shown.len())));
        dates.extend(all.iter().map(|one| json!({ "what": one.what, "at": one.at.0, "due": one.is_due(now) })));
    }
    lines.extend(outlook.lines());
    let json = json!({
        "role": workdir.role, "roster": members, "expiry": dates, "waiting": outlook.waiting,
        "warnings": outlook.warnings, "next": outlook.next,
    });
    Ok(CommandReport::new(lines, json))
}

/// The pending tasks and this key holder's next command.
#[derive(Default)]
pub(super) struct TaskOverview {
    pub(super) waiting: Vec<KeyholderTask>,
    pub(super) warnings: Vec<String>,
    pub(super) next: Option<String>,
}

#[derive(Serialize)]
pub(super) struct KeyholderTask {
    what: String,
    /// Roles that can act.
    who: Vec<String>,
    command: Option<String>,
}

impl TaskOverview {
    pub(super) fn of(workdir: &Workdir, chain: Option<&RosterChain>) -> Result<Self> {
        let mut outlook = Self::default();
        match chain {
            Some(chain) => outlook.add_pending(workdir, chain)?,
            None => outlook.add_founding(workdir)?,
        }
        let mut own = outlook.waiting.iter().filter(|waiting| waiting.who.contains(&workdir.role));
        outlook.next = own.find_map(|waiting| waiting.command.clone());
        Ok(outlook)
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.warnings.iter().map(|warning| format!("warning: {warning}")).collect();
        lines.extend((!self.waiting.is_empty()).then(|| "Waiting".to_owned()));
        lines.extend(self.waiting.iter().map(|waiting| format!("  {}", waiting.what)));
        let others = self.waiting.iter().find_map(|waiting| Some((&waiting.who, waiting.command.as_ref()?)));
        lines.push(match (&self.next, others) {
            (Some(command), _) => format!("Next: you run `{command}`"),
            (None, Some((who, command))) => format!("Next: {}: `{command}`", who.join(", ")),
            (None, None) => "Next: nothing for you to do".to_owned(),
        });
        lines
    }

    fn wait(&mut self, what: String, who: Vec<String>, command: Option<&str>) {
        self.waiting.push(KeyholderTask { what, who, command: command.map(str::to_owned) });
    }

    fn add_founding(&mut self, workdir: &Workdir) -> Result<()> {
        let me = vec![workdir.role.clone()];
        let folder = files::shown(&workdir.exchange);
        let is_confirmed = super::consortium()?.is_some();
        match ceremony::progress(&workdir.exchange)? {
            Some(CeremonyProgress { name, waiting: Some((what, who)), is_first_step })
                if is_confirmed || !workdir.shared_roster().exists() =>
            {
                let is_new = is_first_step && !who.contains(&workdir.role);
                let command = if is_new { "cresset-pki init --role ROLE --module FILE" } else { CONTINUE };
                self.wait(format!("founding of `{name}`: {what} missing from {}", who.join(", ")), who, Some(command));
            }
            Some(_) if is_confirmed => self.wait("founding: all steps are complete".to_owned(), me, Some(CONTINUE)),
            None if is_confirmed => {
                self.wait(format!("copy roster.cbor from an officer into {folder}"), me, Some(CONTINUE))
            }
            None if !workdir.shared_roster().exists() => {
                self.wait(format!("to found a consortium, put its plan.toml into {folder}"), me, Some(CONTINUE));
            }
            _ => {
                let what = "ask an officer to tell you the consortium id; do not take it from the folder".to_owned();
                self.wait(what, me, Some("cresset-pki continue --consortium ID"));
            }
        }
        Ok(())
    }

    fn add_pending(&mut self, workdir: &Workdir, chain: &RosterChain) -> Result<()> {
        let roster = chain.effective();
        let pending = PendingExchangeFiles::read(&workdir.exchange, chain)?;
        let officers = others(&roster, &BTreeSet::new());
        if chain.is_disputed() {
            let what = "two conflicting rosters were signed; the next version must resolve them".to_owned();
            self.wait(what, officers.clone(), pending.proposals.is_empty().then_some("cresset-pki roster next"));
        }
        for proposal in &pending.proposals {
            let signed: BTreeSet<_> = proposal.signatures.keys().map(String::as_str).collect();
            let what = format!("version {} ({:.16})", proposal.body.version, proposal.digest.to_string());
            let who = if proposal.has_quorum(&roster) { officers.clone() } else { others(&roster, &signed) };
            self.wait(format!("{what}: {}", tally("signed", &signed, &roster)), who, Some(CONTINUE));
        }
        pending.requests.iter().for_each(|request| self.add_request(request, &roster, pending.proposals.is_empty()));
        let is_issuing = workdir.role == ISSUING;
        for hub in pending.admitted.iter().map(|admitted| &admitted.body) {
            if if is_issuing { needs_certificate(&hub.hub, hub.created)? } else { !pending.welcomed.contains(&hub.hub) }
            {
                let what = format!("{}: in the roster; no welcome file from the issuing CA yet", hub.domain);
                self.wait(what, vec![ISSUING.to_owned()], Some(CONTINUE));
            }
        }
        for renewal in &pending.renewals {
            let path = files::shown(&renewal.path);
            let domain = &renewal.domain;
            if renewal.has_new_keys {
                let command = format!("cresset-pki roster next --renewal {path}");
                self.wait(format!("{domain}: asks for new keys"), officers.clone(), Some(&command));
            } else if is_issuing && needs_certificate(&renewal.body.hub, renewal.body.created)? {
                let welcome = files::shown(&renewal.path.with_extension("welcome"));
                let command = format!("cresset-pki issue --request {path} --welcome {welcome}");
                self.wait(format!("{domain}: asks for a certificate"), vec![ISSUING.to_owned()], Some(&command));
            }
        }
        self.warnings = pending.warnings;
        let due = expiry::all(workdir, &roster)?.into_iter().filter(|one| one.is_due(clock::now()));
        self.warnings.extend(due.map(|one| format!("{} ends on {}: {}", one.what, clock::date(one.at), one.remedy)));
        Ok(())
    }

    fn add_request(&mut self, request: &PendingJoinRequest, roster: &VerifiedRoster, can_propose: bool) {
        let name = request.applicant.name();
        let approved = request.approved_by();
        if let Some(rejection) = request.rejection() {
            let reason = rejection.reason.as_deref().unwrap_or_default();
            let path = files::shown(&request.path);
            self.wait(format!("{name}: rejected by {}: {reason} ({path})", rejection.role), Vec::new(), None);
            return;
        }
        let ends = clock::date(UnixSeconds(request.applicant.created().0.saturating_add(ENROLMENT_SECONDS_MAX)));
        let what = format!("{name}: {}; the request expires on {ends}", tally("approved", &approved, roster));
        if request.is_approved(roster) {
            self.wait(what, others(roster, &BTreeSet::new()), can_propose.then_some(CONTINUE));
        } else {
            self.wait(what, others(roster, &approved), Some(CONTINUE));
        }
    }
}

/// Whether no certificate has been issued to the hub since its request at time `asked`.
pub(super) fn needs_certificate(hub: &HubId, asked: UnixSeconds) -> Result<bool> {
    let newest = issuing::registered(Path::new("."), hub)?.iter().map(not_after).max();
    Ok(newest.is_none_or(|ends| ends.0.saturating_add(CLOCK_SKEW_SECONDS_MAX) < asked.0.saturating_add(HUB_DAYS * DAY)))
}

/// Formats progress towards a quorum, like `approved by officer-1; needs 1 of officer-2, officer-3`.
fn tally(verb: &str, roles: &BTreeSet<&str>, roster: &VerifiedRoster) -> String {
    let names = if roles.is_empty() { "nobody".to_owned() } else { Vec::from_iter(roles.iter().copied()).join(", ") };
    match (roster.body().quorum as usize).saturating_sub(roles.len()) {
        0 => format!("{verb} by {names}"),
        missing => format!("{verb} by {names}; needs {missing} of {}", others(roster, roles).join(", ")),
    }
}

fn others(roster: &VerifiedRoster, roles: &BTreeSet<&str>) -> Vec<String> {
    let officers = roster.body().officers.iter().map(|officer| officer.role.clone());
    officers.filter(|role| !roles.contains(role.as_str())).collect()
}
