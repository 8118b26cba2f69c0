//! Begins and ends disturbances, by the steps of the manual.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_protocol::sync::heartbeat::SLOT_S;
use jiff::Timestamp;
use serde_json::json;

use super::hubs::{GROUP, Hubs, array_items};
use super::reference::DAYS_S;
use super::rules::{self, User};
use super::step::{Disturbance, Member, to_word};
use crate::founding::{self, TestPkiAdmin};
use crate::full_disk::FillableDisk;
use crate::hub::PENDING;
use crate::officers::Officers;
use crate::process::run_expecting_exit_codes;
use crate::token_loss;

const ONLY_GREEN: &str = r#"@id("only-green") @words("only TLP:GREEN is taken")
forbid (principal, action == Action::"admit", resource) when { resource.tlp != "GREEN" && resource.tlp != "CLEAR" };"#;
/// How long hubs take to close a time slot, and to back up its openings.
const SLOT_END: Duration = Duration::from_secs(30);
/// Longer than a hub collects sightings before it publishes them.
pub(super) const SIGHTINGS_DELAY: Duration = Duration::from_secs(15);
/// After 30 minutes off, a hub signs only when a majority has confirmed its log (`docs/guides/recovery.md`).
const LONG_OUTAGE_S: i64 = 40 * 60;
/// Past every retention period and embargo of the model, but within the hubs' certificates.
const JUMP_DAYS: i64 = 40;
/// How long a wrong clock lasts after the last action, so that periodic work meets it.
const JUMP_TIME: Duration = Duration::from_secs(70);
/// How long a hub may take to notice that its disk is full.
const DISK_CHECK_TIME: Duration = Duration::from_secs(10);
/// How long direct deliveries may take after a full disk (`docs/guides/clock-and-disk.md`).
const REDELIVERY_TIME: Duration = Duration::from_secs(300);

/// Begins a disturbance, an outage or an operator's action, in the test that compares real hubs with a model of
/// what they should serve. The test goes on publishing while it lasts. The origin is Austria (AT), and the
/// recipient is Luxembourg (LU). A restore begins with its backup, and loses the disk only in [`end`].
pub(super) fn begin(hubs: &mut Hubs<'_>, disturbance: Disturbance) -> Result<()> {
    use Disturbance::*;
    let member = disturbance.affected_member();
    let hub = hubs.hub(member);

    match disturbance {
        // Outages.
        StopOrigin | StopRecipient => hubs.network.stop_hub(member as usize),
        CrashOrigin | CrashRecipient => hubs.network.kill_hub(member as usize),
        UnsignedOrigin => {
            hubs.network.stop_all()?;
            hubs.clock.advance_wall_clock(LONG_OUTAGE_S)?;
            hubs.start(&[member])
        }
        RestoreOrigin
        | RestoreRecipient
        | RestoreOriginEarly
        | RestoreRecipientAlone
        | DeadTokenOrigin
        | DeadTokenRecipient => {
            // Hubs back up private log records at their peers once in each ten-minute slot. Begin a new slot, so that
            // chance does not decide which records are covered.
            advance_clock_to_slot_end(hubs)?;
            hub.backup(&hub.site.directory.join("backup"))
        }
        ClockJumpOrigin | ClockJumpRecipient => set_clock_error(hubs, member, JUMP_DAYS),
        FullDiskOrigin | FullDiskRecipient => fill_disk(hubs, member),

        // An operator stops the flow of objects. With `@review`, the policy holds objects for a person to decide,
        // instead of refusing them.
        EmergencyStop => hubs.run_command(member, "sharing stop --reason exercise").map(drop),
        Review | Rejection => adopt_policy(hubs, &format!("@review(\"true\") {ONLY_GREEN}")),
        Refusal => adopt_policy(hubs, ONLY_GREEN),
        Approval | ApprovalAfterRestore | Denial => rules::SECOND_PERSON.adopt(hubs),
        Hold => Ok(()),
        Recall => rules::LIMIT.adopt(hubs),
        StandingRule => rules::SHARE.adopt(hubs),
        BlockOrigin => hubs.run_command(Member::Lu, "peer block AT --reason exercise").map(drop),
        BlockRecipient => hubs.run_command(Member::At, "peer block LU --reason exercise").map(drop),
        QuarantineOrigin => quarantine(hubs, member, hubs.clock.shifted.now()?),

        // Nobody notices a breach when it begins.
        BreachOrigin | BreachRecipient => Ok(()),

        // Membership, keys or time change.
        SuspendOrigin | SuspendRecipient => {
            // The first officer signs a suspension, which is then given to the hubs.
            let suspension = hub.site.directory.join("suspension");
            hubs.officers.suspend(0, hub.site, &suspension)?;
            import_roster_at_running_hubs(hubs, &suspension)
        }
        QuorumSuspendOrigin => change_status(hubs, "--suspend", member),
        RotateOrigin | RotateRecipient => rotate_keys(hubs, member),
        LateMember => admit_with_history(hubs, member),
        Regroup => replace_group_member(hubs),
        DaysPass => hubs.clock.advance_wall_clock(DAYS_S),
    }
}

/// Ends a disturbance (an outage or an operator's action that the test has caused) as an operator would.
/// For a restore, this is when the hub loses its disk and returns from the
/// backup that was taken at the beginning.
pub(super) fn end(hubs: &mut Hubs<'_>, disturbance: Disturbance) -> Result<()> {
    use Disturbance::*;
    let member = disturbance.affected_member();

    match disturbance {
        StopOrigin | StopRecipient | CrashOrigin | CrashRecipient => hubs.start(&[member])?,
        RestoreOrigin | RestoreRecipient | DeadTokenOrigin | DeadTokenRecipient => {
            await_backup_at_peers(hubs)?;
            destroy_and_restore_hub(hubs, disturbance)?;
            recover_and_start_hub(hubs, disturbance)?;
        }
        RestoreOriginEarly => {
            destroy_and_restore_hub(hubs, disturbance)?;
            recover_and_start_hub(hubs, disturbance)?;
        }

        // The hub has run since `restore_without_peers`.
        RestoreRecipientAlone => {
            hubs.network.stop_hub(member as usize)?;
            hubs.start(&hubs.list_peers(member))?;
            recover_and_start_hub(hubs, disturbance)?;
        }
        UnsignedOrigin => hubs.start(&hubs.list_peers(member))?,
        ClockJumpOrigin | ClockJumpRecipient => {
            hubs.clock.wait_until_idle(JUMP_TIME)?;
            set_clock_error(hubs, member, 0)?;
        }
        FullDiskOrigin => find_disk(hubs, member)?.make_room()?,
        FullDiskRecipient => {
            find_disk(hubs, member)?.make_room()?;
            hubs.clock.wait_until_idle(REDELIVERY_TIME)?;
        }
        EmergencyStop => drop(hubs.run_command(member, "sharing start --reason exercise")?),

        // Lift the restrictive policy, then accept or drop the objects that it held for review.
        Review | Refusal => revert_policy_and_decide_cases(hubs, member, "release")?,
        Rejection => revert_policy_and_decide_cases(hubs, member, "drop")?,
        Approval | ApprovalAfterRestore | Denial => answer_as_second_person(hubs, disturbance)?,
        Hold => {
            begin_and_end(hubs, CrashOrigin)?;
            User::Operator.answer(hubs, "approve", "hold")?;
        }
        Recall => approve_and_drop_rule(hubs, &rules::LIMIT)?,
        StandingRule => approve_and_drop_rule(hubs, &rules::SHARE)?,

        BlockOrigin => drop(hubs.run_command(Member::Lu, "peer unblock AT --reason exercise")?),
        BlockRecipient => drop(hubs.run_command(Member::At, "peer unblock LU --reason exercise")?),
        QuarantineOrigin | BreachOrigin | BreachRecipient => run_quarantine_command(hubs, member, "--lift")?,
        SuspendOrigin | SuspendRecipient => reinstate_member(hubs, member)?,
        QuorumSuspendOrigin => change_status(hubs, "--reinstate", member)?,

        // These were complete when they began.
        RotateOrigin | RotateRecipient | LateMember | Regroup | DaysPass => {}
    }
    Ok(())
}

/// Restores LU while all other hubs are off, and starts it. `hub recover` would only wait for them.
pub(super) fn restore_without_peers(hubs: &mut Hubs<'_>) -> Result<()> {
    await_backup_at_peers(hubs)?;
    destroy_and_restore_hub(hubs, Disturbance::RestoreRecipientAlone)?;
    hubs.network.stop_all()?;
    hubs.start(&[Member::Lu])
}

/// Lets the ten-minute slot end, at which a hub backs up its private log records at its peers.
fn await_backup_at_peers(hubs: &Hubs<'_>) -> Result<()> {
    // A hub publishes sightings by itself, some seconds later. They must not fall into the next slot.
    hubs.clock.wait_until_idle(SIGHTINGS_DELAY)?;
    advance_clock_to_slot_end(hubs)
}

fn begin_and_end(hubs: &mut Hubs<'_>, disturbance: Disturbance) -> Result<()> {
    begin(hubs, disturbance)?;
    end(hubs, disturbance)?;
    hubs.wait_until_connected()
}

/// Ends the current time slot, and waits until the hubs have logged it.
pub(super) fn advance_clock_to_slot_end(hubs: &Hubs<'_>) -> Result<()> {
    let slot = SLOT_S.cast_signed();
    hubs.clock.advance_wall_clock(slot - hubs.clock.shifted.now()? % slot)?;
    hubs.clock.wait_until_idle(SLOT_END)
}

/// Sets aside what `suspect` has sent since a POSIX time.
pub(super) fn quarantine(hubs: &Hubs<'_>, suspect: Member, since: i64) -> Result<()> {
    run_quarantine_command(hubs, suspect, &format!("--since {}", Timestamp::from_second(since)?))
}

/// LU quarantines AT, and AT quarantines LU.
fn run_quarantine_command(hubs: &Hubs<'_>, suspect: Member, options: &str) -> Result<()> {
    let member = if suspect == Member::At { Member::Lu } else { Member::At };
    hubs.run_command(member, &format!("peer quarantine {} {options} --reason exercise", to_word(&suspect))).map(drop)
}

fn set_clock_error(hubs: &Hubs<'_>, member: Member, days: i64) -> Result<()> {
    hubs.hub(member).programs.clock.as_ref().context("the hub has the real clock")?.set_error_days(days)
}

fn find_disk<'a>(hubs: &Hubs<'a>, member: Member) -> Result<&'a FillableDisk> {
    hubs.hub(member).programs.disk.as_ref().context("the hub has a real disk")
}

/// Fills a hub's disk, and checks that the hub refuses new content for that reason.
fn fill_disk(hubs: &Hubs<'_>, member: Member) -> Result<()> {
    find_disk(hubs, member)?.fill()?;
    hubs.clock.wait_until_idle(DISK_CHECK_TIME)?;

    // PostgreSQL keeps the content on another disk.
    if !hubs.hub(member).site.postgres.is_empty() {
        return Ok(());
    }
    let outcome = hubs.publish(member, "label=green", "no-room.example\n".to_owned());
    let refusal = outcome.err().context("the hub publishes on a full disk")?;
    ensure!(refusal.to_string().starts_with("disk-full:"), "the refusal does not name the full disk: {refusal:#}");
    Ok(())
}

fn adopt_policy(hubs: &Hubs<'_>, rules: &str) -> Result<()> {
    let request = json!({ "name": "national", "policies": rules, "reason": "exercise" });
    hubs.post_to_control_socket(Member::Lu, "/v1/policy", request).map(drop)
}

/// Rolls back the national policy, and applies `decision` to every case in the review queue.
fn revert_policy_and_decide_cases(hubs: &Hubs<'_>, member: Member, decision: &str) -> Result<()> {
    hubs.run_command(member, "policy rollback --reason exercise")?;
    for case in array_items(&hubs.get_from_control_socket(member, "/v1/review")?["cases"]) {
        let request = json!({ "order": decision, "id": case["id"], "reason": "exercise" });
        hubs.post_to_control_socket(member, "/v1/review", request)?;
    }
    Ok(())
}

/// What waits must survive a crash or a restore, which come first.
fn answer_as_second_person(hubs: &mut Hubs<'_>, disturbance: Disturbance) -> Result<()> {
    if disturbance == Disturbance::ApprovalAfterRestore {
        begin_and_end(hubs, Disturbance::RestoreOrigin)?;
    } else {
        begin_and_end(hubs, Disturbance::CrashOrigin)?;
    }

    if disturbance == Disturbance::Denial {
        User::Colleague.answer(hubs, "reject", rules::SECOND_PERSON.cause)?;
    } else {
        // A machine is no first person, so its objects are still there for the operator.
        User::Colleague.answer(hubs, "approve", rules::SECOND_PERSON.cause)?;
        User::Operator.answer(hubs, "approve", rules::SECOND_PERSON.cause)?;
    }

    // It takes both to drop such a rule.
    User::Colleague.order(hubs, &["policy", "rollback"])?;
    User::Operator.order(hubs, &["policy", "rollback"])
}

fn approve_and_drop_rule(hubs: &Hubs<'_>, rule: &rules::Rule) -> Result<()> {
    User::Colleague.answer(hubs, "approve", rule.cause)?;
    User::Operator.order(hubs, &["policy", "rollback"])
}

fn reinstate_member(hubs: &Hubs<'_>, member: Member) -> Result<()> {
    let directory = &hubs.hub(member).site.directory;
    let suspension = directory.join("suspension");
    let reinstatement = directory.join("reinstatement");
    hubs.officers.reinstate(0, &suspension, &reinstatement)?;
    import_roster_at_running_hubs(hubs, &reinstatement)
}

fn change_status(hubs: &mut Hubs<'_>, option: &str, member: Member) -> Result<()> {
    change_roster(hubs, &[option, &to_word(&member)])
}

fn replace_group_member(hubs: &mut Hubs<'_>) -> Result<()> {
    hubs.group_member = if hubs.group_member == Member::Lu { Member::Ee } else { Member::Lu };
    change_roster(hubs, &["--group", &format!("{GROUP}=AT,{}", to_word(&hubs.group_member))])
}

/// Signs the next roster with these options of `roster next`, and gives it to the hubs.
fn change_roster(hubs: &mut Hubs<'_>, options: &[&str]) -> Result<()> {
    hubs.officers.version += 1;
    let Officers { programs, topology, consortium, version } = hubs.officers;
    let roster = founding::change_roster(programs, topology, consortium, version, options)?;
    import_roster_at_running_hubs(hubs, &roster)
}

fn import_roster_at_running_hubs(hubs: &Hubs<'_>, file: &Path) -> Result<()> {
    hubs.network.running_hubs().into_iter().try_for_each(|n| hubs.network.hub(n).import_roster(file))
}

fn build_supplement_path(hubs: &Hubs<'_>, member: Member, roster_version: u64) -> PathBuf {
    hubs.hub(member).site.directory.join(format!("supplement-{roster_version}"))
}

fn rotate_keys(hubs: &mut Hubs<'_>, member: Member) -> Result<()> {
    let next_version = hubs.officers.version + 1;
    let hub = hubs.hub(member);

    let request = hub.site.directory.join(format!("renewal-{next_version}"));
    hub.request_key_renewal("log,encryption", &request)?;
    std::fs::rename(hub.site.directory.join("recovery.supplement"), build_supplement_path(hubs, member, next_version))?;

    change_roster(hubs, &["--changeover=20s", &format!("--renewal={}", request.display())])
}

fn admit_with_history(hubs: &mut Hubs<'_>, member: Member) -> Result<()> {
    hubs.officers.version += 1;
    let officers = &hubs.officers;
    let office = TestPkiAdmin { programs: officers.programs, topology: officers.topology };

    let options = ["--history-from=2020-01-01"];
    let roster = founding::admit_hub(&office, hubs.hub(member).site, officers.consortium, officers.version, &options)?;
    import_roster_at_running_hubs(hubs, &roster)?;
    hubs.start_hub_with_accounts(member)
}

/// Destroys a hub's data, and restores its backup, as "The disk is lost" in the recovery guide says.
fn destroy_and_restore_hub(hubs: &mut Hubs<'_>, disturbance: Disturbance) -> Result<()> {
    let member = disturbance.affected_member();
    let hub = hubs.hub(member);
    hubs.network.kill_hub(member as usize)?;
    std::fs::remove_dir_all(hub.site.data_directory())?;
    // On PostgreSQL, another schema is an empty database.
    let config = std::fs::read_to_string(hub.site.config_file())?;
    std::fs::write(hub.site.config_file(), config.replace("schema = \"", "schema = \"r"))?;
    if disturbance.is_dead_token() {
        token_loss::replace_token(hub)?;
    }

    let mut restore = hub.command(&["hub", "restore", "--consortium", hubs.officers.consortium]);
    run_expecting_exit_codes(restore.arg(hub.site.directory.join("backup")), &[0]).map(drop)
}

fn recover_and_start_hub(hubs: &mut Hubs<'_>, disturbance: Disturbance) -> Result<()> {
    let member = disturbance.affected_member();
    if disturbance.is_dead_token() {
        recover_on_new_token(hubs, member)?;
    } else {
        recover_from_peers(hubs, member)?;
    }
    hubs.start(&[member])
}

/// Each change of keys has left a supplement to the recovery key.
fn list_supplements(hubs: &Hubs<'_>, member: Member) -> Vec<PathBuf> {
    let paths = (0..=hubs.officers.version).map(|version| build_supplement_path(hubs, member, version));
    paths.filter(|path| path.exists()).collect()
}

fn recover_on_new_token(hubs: &mut Hubs<'_>, member: Member) -> Result<()> {
    let Officers { topology, consortium, .. } = hubs.officers;
    let supplements = list_supplements(hubs, member);
    let recovery =
        token_loss::recover_on_new_token(&hubs.network, topology, consortium, member as usize, &supplements)?;

    hubs.officers.version += 1;
    Ok(std::fs::rename(recovery.supplement, build_supplement_path(hubs, member, hubs.officers.version))?)
}

/// Runs `cresset hub recover` at a restored hub, and keeps its output in a log file.
fn recover_from_peers(hubs: &Hubs<'_>, member: Member) -> Result<()> {
    let hub = hubs.hub(member);

    let mut recover = hub.command(&["hub", "recover", "--recovery-key"]);
    recover.arg(hub.site.directory.join("recovery.key"));
    for supplement in list_supplements(hubs, member) {
        recover.arg("--supplement").arg(supplement);
    }
    let output = run_expecting_exit_codes(&mut recover, &[0, PENDING])?;
    std::fs::write(hub.site.directory.join("recover.log"), [output.stderr, output.stdout].concat())?;
    Ok(())
}
