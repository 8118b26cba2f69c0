//! Keeps the model complete: each command that changes something is one of its steps, or exempt with a reason.
//!
//! The canary test fails for a command that no `commands.toml` lists, so a new command cannot avoid this one.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use serde::Deserialize;

use super::step::{Action, Disturbance};
use crate::scenario::restrictions::commands::TABLES;

#[derive(Deserialize)]
struct CommandTable {
    canary: CanaryTable,
    /// Commands by the reason why the model lacks them.
    #[serde(default)]
    not_in_model: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
struct CanaryTable {
    #[serde(default)]
    actions: Vec<String>,
}

fn commands_of_action(action: &Action) -> &'static [&'static str] {
    use Action::*;
    match action {
        Publish | Edit | EditWithRed | EditUnaddressed | RaiseUnaddressed | Share | AddRecipient | RaiseObject
        | RaiseToRed | RaiseValue | FewerRecipients | RemoveValue | Embargo | Expire => &["publish"],
        Note => &["object note add"],
        CaseEntry => &["case open", "case add"],
        Comment => &["report pin", "report comment"],
        FalsePositive | Sighting => &[],
        Advisory => &["publish"],
        Inquiry => &["alert ask", "alert answer"],
        Alert => &["alert send"],
        AllClear => &["alert clear"],
        ConfirmDestruction => &["object withdrawals confirm"],
        WithdrawError | WithdrawPersonal => &["withdraw"],
        Erase | EraseAtRecipient | EraseFromCase => &["subject erase"],
    }
}

fn commands_of_disturbance(disturbance: &Disturbance) -> &'static [&'static str] {
    use Disturbance::*;
    match disturbance {
        StopOrigin | StopRecipient | CrashOrigin | CrashRecipient | UnsignedOrigin => &["run"],
        RestoreOrigin
        | RestoreRecipient
        | RestoreOriginEarly
        | RestoreRecipientAlone
        | DeadTokenOrigin
        | DeadTokenRecipient => &["hub backup", "hub restore", "hub recover"],
        Review | Refusal => &["policy adopt", "policy rollback", "review approve"],
        Rejection => &["review reject"],
        Approval | ApprovalAfterRestore | Recall | StandingRule => &["policy adopt", "inbox approve"],
        Denial => &["inbox reject"],
        Hold => &["inbox approve"],
        EmergencyStop => &["sharing stop", "sharing start"],
        BlockOrigin | BlockRecipient => &["peer block", "peer unblock"],
        QuarantineOrigin | BreachOrigin | BreachRecipient => &["peer quarantine"],
        SuspendOrigin | SuspendRecipient | QuorumSuspendOrigin | Regroup => &["roster import"],
        RotateOrigin | RotateRecipient => &["hub renew"],
        LateMember => &["hub init", "hub enrol request", "hub enrol finish", "account add"],
        DaysPass | ClockJumpOrigin | ClockJumpRecipient | FullDiskOrigin | FullDiskRecipient => &[],
    }
}

/// The commands that are neither modelled nor exempt, or that are one of these but do not exist.
fn find_unaccounted_commands(tables: &[&str]) -> Vec<String> {
    let modelled = Action::value_variants().iter().flat_map(commands_of_action);
    let modelled = modelled.chain(Disturbance::value_variants().iter().flat_map(commands_of_disturbance));
    let mut accounted = BTreeSet::from_iter(modelled.map(ToString::to_string));

    let mut changing = BTreeSet::new();
    for table in tables {
        let table: CommandTable = toml::from_str(table).unwrap();
        changing.extend(table.canary.actions);
        let with_reason = table.not_in_model.into_iter().filter(|(reason, _)| !reason.trim().is_empty());
        accounted.extend(with_reason.flat_map(|(_, commands)| commands));
    }
    changing.symmetric_difference(&accounted).cloned().collect()
}

#[test]
fn every_command_that_changes_something_is_modelled_or_exempt() {
    assert_eq!(
        find_unaccounted_commands(TABLES),
        [""; 0],
        "add a step to the model, or a reason to [not_in_model] in commands.toml"
    );
}

#[test]
fn a_new_command_needs_a_reason() {
    let new =
        "canary.actions = ['hide', 'mute', 'ping']\nnot_in_model = { '' = ['mute'], 'Sends no content.' = ['ping'] }";
    assert_eq!(find_unaccounted_commands(&[TABLES, &[new]].concat()), ["hide", "mute"]);
}
