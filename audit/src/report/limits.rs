//! The report's list of limitations: what a replay cannot prove.

use super::{AuditLimitations, LogReport};
use crate::formatting::{format_rfc3339, sanitise_for_terminal};
use crate::release::{CLAIMED_INPUTS, VERIFIED_INPUTS};
use crate::request::{ReplayOptions, ReplayRequest};

impl AuditLimitations {
    /// Lists what no replay can prove, followed by what limits this one.
    pub(crate) fn for_replay(request: &ReplayRequest<'_>, options: &ReplayOptions<'_>, logs: &[LogReport]) -> Self {
        let mut list = vec![
            "Times come from each hub's own clock; only the order within a log is proved.".to_owned(),
            "Payloads were not seen: a commitment shows that a record was not changed, not that it is true.".to_owned(),
            format!(
                "Decisions were evaluated on inputs that the deciding hub claims: {}. These inputs were checked against roster and log: {}.",
                CLAIMED_INPUTS.join("; "),
                VERIFIED_INPUTS.join("; ")
            ),
            "The logs do not show what a hub does outside this system.".to_owned(),
        ];

        Self::add_time_and_recipient_limitations(&mut list, logs);
        Self::add_absent_record_limitations(&mut list, logs);
        Self::add_scope_limitations(&mut list, request, options, logs);
        Self::add_confirmation_limitations(&mut list, logs);
        Self(list)
    }

    /// Adds sentences to `list`, the part of the audit report that says what the audit could not prove, so that a
    /// clean result is not taken for more than it is. These are about what the audited logs do not show: later
    /// entries and actual recipients. Each is added only if it applies.
    fn add_time_and_recipient_limitations(list: &mut Vec<String>, logs: &[LogReport]) {
        let in_scope = || logs.iter().filter(|log| log.in_scope);

        // The logs end at different times. Only up to the earliest of them is the picture complete.
        if let Some(newest) = in_scope().filter_map(|log| log.newest).min() {
            list.push(format!(
                "The logs in scope are shown up to {}. Only a newer bundle from another hub can reveal later entries.",
                format_rfc3339(newest)
            ));
        }

        // A verified decision shows who should have got the data, but not who really did.
        if in_scope().any(|log| log.records.releases_confirmed > 0) {
            list.push(
                "The recipients of keys and TLP:RED views are taken from the sender's own records. Only the receipts in \
                 other hubs' bundles can verify them."
                    .to_owned(),
            );
        }
    }

    /// Adds how many records of the audited logs were erased, or left out of the export.
    fn add_absent_record_limitations(list: &mut Vec<String>, logs: &[LogReport]) {
        let in_scope = || logs.iter().filter(|log| log.in_scope);

        // An erased record leaves its log entry (leaf) behind, but its handling restrictions can no longer be read.
        let erased: u64 = in_scope().map(|log| log.records.erased).sum();
        if erased > 0 {
            list.push(format!("The records of {erased} leaves were erased: their markings could not be compared."));
        }

        // An export for a certain period or certain hubs leaves the other records out.
        let left_out: u64 = in_scope().map(|log| log.records.openings_out_of_scope).sum();
        if left_out > 0 {
            list.push(format!(
                "{left_out} private records are outside the scope and were not shown. A receipt, withdrawal or \
                 destruction may be among them."
            ));
        }
    }

    /// Adds sentences to `list`, the part of the audit report that says what the audit could not prove. These are
    /// about what the auditor's own choice of hubs and records leaves out.
    fn add_scope_limitations(
        list: &mut Vec<String>,
        request: &ReplayRequest<'_>,
        options: &ReplayOptions<'_>,
        logs: &[LogReport],
    ) {
        // If only the dealings with certain hubs were requested, the audited hub made the selection itself.
        if !options.concerning.is_empty() {
            let hubs = sanitise_for_terminal(&options.concerning.join(", "));
            list.push(format!(
                "The exporting hub chose which records concern {hubs}. Only a bundle from {hubs} can show that one is missing."
            ));
        }

        // A hub that had to restart its log has several, called generations. Name each earlier one that was left
        // out.
        for log in logs.iter().filter(|log| is_unaudited_earlier_log_generation(log, logs)) {
            list.push(format!(
                "The earlier generation {} is not in scope. `--hub` includes it, and `cresset audit export --generation` \
                 exports its private records.",
                log.origin
            ));
        }

        // Who shared what with whom is only in the private records.
        if request.public_only {
            list.push("Only public records were audited: decisions and receipts were not replayed.".to_owned());
        }
    }

    /// Adds what other hubs cannot or need not confirm.
    fn add_confirmation_limitations(list: &mut Vec<String>, logs: &[LogReport]) {
        let mut tallies = logs.iter().filter_map(|log| log.confirmations.as_ref());
        if tallies.any(|tally| tally.needed.is_none() && tally.demand != "policy file") {
            list.push(
                "There are fewer than two other Member States with an active hub: no quorum can confirm.".to_owned(),
            );
        }

        if logs.iter().any(|log| log.scope_end < log.size) {
            list.push(
                "Heads, slots and private leaves at the end of a log, and leaves after the audited period, need no \
                 confirmation, because no later entry could contain one."
                    .to_owned(),
            );
        }
    }
}

/// Returns whether `log` is out of scope although its hub is audited, which makes it an earlier generation.
fn is_unaudited_earlier_log_generation(log: &LogReport, logs: &[LogReport]) -> bool {
    let is_hub_audited = log.hub.is_some() && logs.iter().any(|other| other.in_scope && other.hub == log.hub);
    !log.in_scope && is_hub_audited
}
