//! The result: deterministic JSON, whose digest is its name, and a text for people.

mod confirmation;
mod limits;
mod text;
mod transfers;

use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::bundle::BundledLog;
use cresset_protocol::membership::chain::RosterChain;
use data_encoding::HEXLOWER;
use serde::Serialize;
use sha2::{Digest, Sha256};

pub(crate) use self::confirmation::Confirmation;
pub(crate) use self::transfers::{PartnerReport, PartnerResults};
use crate::alerts::AlertReport;
use crate::anchor::Anchoring;
use crate::bundle::Bundle;
use crate::context::Gathered;
use crate::departure::Departure;
use crate::finding::Finding;
use crate::journey::Journey;
use crate::log::LogReplay;
use crate::policy::PolicyInForce;
use crate::records::RecordCounts;
use crate::release::{CLAIMED_INPUTS, VERIFIED_INPUTS};
use crate::request::{Options, Request};
pub use crate::scope::ChosenBy;
use crate::signature::Signed;
use crate::suspensions::{SuspensionReport, Suspensions};
use crate::titles::Titles;
use crate::verdict::Verdict;
use crate::words::plain;

/// Version of the JSON.
pub const FORMAT: &str = "cresset-audit/1";

/// The result of a replay. Nothing in it depends on when, where or from which path it was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// [`FORMAT`].
    pub format: &'static str,
    /// The verdict's word.
    pub verdict: &'static str,
    /// Its exit code.
    pub exit_code: u8,
    /// The consortium; none if no bundle could be opened.
    pub consortium: Option<String>,
    /// Whether the auditor named it.
    pub consortium_named: bool,
    /// Start of the period in scope, where one was named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The hubs to which the audit was limited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub concerning: Vec<String>,
    /// End of the period in scope, where one was named.
    pub until: Option<u64>,
    /// Who chose the logs in scope; none if no bundle could be opened.
    pub scope_chosen_by: Option<ChosenBy>,
    /// Bundles in ascending digest.
    pub bundles: Vec<BundleReport>,
    /// The roster chain.
    pub rosters: Option<RosterReport>,
    /// Logs in ascending id.
    pub logs: Vec<LogReport>,
    /// Absent where the records do not verify, or are tied to nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirmation: Option<Confirmation>,
    /// Objects by log, uuid and version.
    pub objects: Vec<Journey>,
    /// Objects left out.
    pub objects_omitted: u64,
    #[serde(skip_serializing_if = "AlertReport::is_empty")]
    pub(crate) alerts: AlertReport,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) transfers: Vec<PartnerReport>,
    /// What weighs on the verdict.
    pub findings: Vec<Finding>,
    /// Findings left out.
    pub findings_omitted: u64,
    /// Where the inputs of the decisions come from.
    pub decision_inputs: DecisionInputs,
    /// What the evidence cannot show.
    pub limits: Limits,
    #[serde(skip)]
    pub(crate) titles: Titles,
    #[serde(skip)]
    worst: Verdict,
}

/// What decisions were evaluated on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DecisionInputs {
    /// Confirmed by roster and log.
    pub verified: [&'static str; VERIFIED_INPUTS.len()],
    /// Claimed by the deciding hub.
    pub claimed: [&'static str; CLAIMED_INPUTS.len()],
}

/// A bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BundleReport {
    /// Digest of its manifest file.
    pub digest: String,
    /// Files that the manifest lists.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The exporting hub's log.
    pub own_log: Option<String>,
    /// What the exporting hub signed, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed: Option<Signed>,
}

/// The roster chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RosterReport {
    /// Newest version.
    pub version: u64,
    /// Its digest.
    pub digest: String,
    /// Active hubs in it.
    pub active_hubs: u64,
    /// Versions that no quorum of officers signed: hubs and root key agreed to them, which the replay verified.
    pub rescued: Vec<u64>,
    /// Versions of which officers signed several. A later version resolved them, or a finding says that none did.
    pub twins: Vec<u64>,
    /// Officers' suspensions that the exporting hubs acted on.
    pub suspensions: Vec<SuspensionReport>,
}

/// A log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogReport {
    /// Log id.
    pub log: String,
    /// Origin.
    pub origin: String,
    /// Hub id, if a roster lists the log.
    pub hub: Option<String>,
    /// Its country.
    pub country: Option<String>,
    /// Whether it is the exporting hub's.
    pub own: bool,
    /// Whether it weighs on the verdict in full.
    pub in_scope: bool,
    /// Verdict on this log.
    pub verdict: &'static str,
    /// Leaves.
    pub size: u64,
    /// Root over them; none if they could not be followed to the end.
    pub root: Option<String>,
    /// Checkpoints, each with both signatures verified.
    pub checkpoints: u64,
    /// Time stamp of the newest.
    pub newest: Option<u64>,
    /// Leaves before this index need confirmation.
    pub scope_end: u64,
    /// Confirmations.
    pub confirmations: Option<Anchoring>,
    /// Everything in the log that is dated up to this time is confirmed as demanded; none if no leaf is.
    pub confirmed_until: Option<u64>,
    /// The hub's last word, if it left in order.
    pub departure: Option<Departure>,
    /// What the log says of the policies in force, oldest first.
    pub policies: Vec<PolicyInForce>,
    /// Changes of the policy left out.
    pub policies_omitted: u64,
    /// Figures.
    pub records: RecordCounts,
    #[serde(skip)]
    judged: Verdict,
}

/// What the evidence cannot show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Limits(pub Vec<String>);

/// The parts of a report that exist only if the bundles could be opened.
#[derive(Default)]
pub(crate) struct Replayed {
    pub(crate) consortium: Option<ConsortiumId>,
    pub(crate) bundles: Vec<BundleReport>,
    pub(crate) chosen_by: Option<ChosenBy>,
    pub(crate) logs: Vec<LogReport>,
    pub(crate) rosters: Option<RosterReport>,
    pub(crate) alerts: AlertReport,
    pub(crate) transfers: Vec<PartnerReport>,
    pub(crate) titles: Titles,
}

impl BundleReport {
    pub(crate) fn of(bundle: &Bundle<'_>, signed: Option<&Signed>) -> Self {
        let manifest = bundle.manifest();
        Self {
            digest: HEXLOWER.encode(&bundle.digest()),
            files: manifest.files.len() as u64,
            bytes: manifest.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add),
            own_log: manifest.logs.iter().find(|log| log.own).map(|log| log.log.to_string()),
            signed: signed.cloned(),
        }
    }
}

impl RosterReport {
    pub(crate) fn of(chain: &RosterChain, suspensions: &Suspensions) -> Self {
        let current = chain.current();
        let versions: Vec<u64> = chain.iter().map(|roster| roster.version().0).collect();
        let of_several = versions.chunk_by(|a, b| a == b).filter(|one| one.len() > 1);
        Self {
            version: current.version().0,
            digest: current.digest().to_string(),
            active_hubs: current.active_hubs().count() as u64,
            rescued: chain.iter().filter(|roster| roster.signed().rescue.is_some()).map(|r| r.version().0).collect(),
            twins: of_several.filter_map(|twins| twins.first().copied()).collect(),
            suspensions: suspensions.report(chain),
        }
    }
}

impl LogReport {
    pub(crate) fn of(
        replay: &LogReplay,
        in_scope: bool,
        confirmations: Anchoring,
        confirmed_until: Option<u64>,
        worst: Option<Verdict>,
    ) -> Self {
        let witnessed = confirmations.confirmed_size >= replay.records.scope_end;
        let base = match (witnessed, replay.prologue.is_some()) {
            (true, false) => Verdict::Witnessed,
            (true, true) => Verdict::Recovered,
            (false, _) => Verdict::SignedOnly,
        };
        let judged = worst.map_or(base, |worst| worst.max(base));
        Self {
            log: replay.listed.log.to_string(),
            origin: replay.listed.origin.to_string(),
            hub: replay.owner.as_ref().map(|owner| owner.hub.to_string()),
            country: replay.owner.as_ref().map(|owner| owner.country.clone()),
            own: replay.listed.own,
            in_scope,
            verdict: judged.name(),
            size: replay.listed.size.0,
            root: Some(replay.root.to_string()),
            checkpoints: replay.checkpoints,
            newest: Some(replay.newest.0),
            scope_end: replay.records.scope_end,
            confirmations: Some(confirmations),
            confirmed_until,
            departure: replay.records.departure.clone(),
            policies: replay.records.policies.changes.clone(),
            policies_omitted: replay.records.policies.omitted,
            records: replay.records.counts.clone(),
            judged,
        }
    }

    pub(crate) fn failed(listed: &BundledLog, in_scope: bool, worst: Option<Verdict>) -> Self {
        let judged = worst.unwrap_or(Verdict::Invalid);
        Self {
            log: listed.log.to_string(),
            origin: listed.origin.to_string(),
            hub: None,
            country: None,
            own: listed.own,
            in_scope,
            verdict: judged.name(),
            size: listed.size.0,
            root: None,
            checkpoints: 0,
            newest: None,
            scope_end: listed.size.0,
            confirmations: None,
            confirmed_until: None,
            departure: None,
            policies: Vec::new(),
            policies_omitted: 0,
            records: RecordCounts::default(),
            judged,
        }
    }
}

impl Report {
    /// Draws the verdict: the worst of the bundles, of the logs in scope, and of a fork or forgery anywhere.
    pub(crate) fn conclude(
        request: &Request<'_>,
        options: &Options<'_>,
        replayed: Replayed,
        mut gathered: Gathered,
    ) -> Self {
        let Replayed { consortium, bundles, chosen_by: scope_chosen_by, logs, rosters, alerts, transfers, titles } =
            replayed;
        if logs.is_empty() && gathered.findings.worst_of_bundles().is_none() {
            gathered.findings.of_bundle(Verdict::Incomplete, "there is no log to replay");
        }
        let grave = gathered.findings.worst_of_logs().filter(|verdict| *verdict >= Verdict::Diverged);
        let in_scope = logs.iter().filter(|log| log.in_scope).map(|log| log.judged).max();
        let worst = [gathered.findings.worst_of_bundles(), grave, in_scope].into_iter().flatten().max();
        // Without any of the three nothing was shown, and nothing is no pass.
        let worst = worst.unwrap_or(Verdict::Incomplete);
        let mut limits = Limits::of(request, options, &logs);
        limits.0.extend((!transfers.is_empty()).then(|| self::transfers::LIMIT.to_owned()));
        let confirmation = Confirmation::of(&request.demand, &logs).filter(|_| worst < Verdict::Unanchored);
        let (objects, objects_omitted) = gathered.journeys.into_parts();
        let (findings, findings_omitted) = gathered.findings.into_parts();
        Self {
            format: FORMAT,
            verdict: worst.name(),
            exit_code: worst.exit_code(),
            consortium: consortium.map(|id| id.to_string()),
            consortium_named: request.consortium.is_some(),
            since: options.since.map(|since| since.0),
            concerning: options.concerning.iter().map(|hub| plain(hub)).collect(),
            until: request.until.map(|until| until.0),
            scope_chosen_by,
            bundles,
            rosters,
            logs,
            confirmation,
            objects,
            objects_omitted,
            alerts,
            transfers,
            findings,
            findings_omitted,
            decision_inputs: DecisionInputs { verified: VERIFIED_INPUTS, claimed: CLAIMED_INPUTS },
            limits,
            titles,
            worst,
        }
    }

    /// The verdict.
    pub fn verdict(&self) -> Verdict {
        self.worst
    }

    /// In sentences: when a leaf counts as confirmed, how far each log in scope is, and what to do if that is not far enough.
    pub fn confirmation_in_words(&self) -> Vec<String> {
        self.confirmation.as_ref().map(Confirmation::sentences).unwrap_or_default()
    }

    /// The JSON: the bytes that the result's name is the digest of.
    pub fn to_json(&self) -> String {
        // Maps are ordered, floats do not occur: one report has one text.
        let mut text = serde_json::to_string_pretty(self).unwrap_or_default();
        text.push('\n');
        text
    }

    /// Name of the result: SHA-256 of the JSON.
    pub fn digest(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(self.to_json()))
    }
}
