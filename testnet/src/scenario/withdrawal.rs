//! Personal data is withdrawn while one hub is away, and stays gone when another hub and the owner are restored from older backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::hub::{Hub, NOT_FOUND};
use crate::leaks::check_no_file_contains;
use crate::misp::client::Client;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::withdrawal::{
    destroy_copy_once_withdrawn, print_withdrawal_receipts, wait_for_withdrawal_receipts, withdraw,
};
use crate::{audit, disk, fixture, founding};

const OWNER: usize = 0;
const AWAY: usize = 1;
/// Also the only recipient of the TLP:RED part.
const RESTORED: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
/// The per-account limit. Sequential requests would be slow, because the hub delays each 404.
const CONCURRENT_REQUESTS: usize = 3;
/// In the title and in both values of the event.
const CANARY: &str = "canary-erika";
const GREEN_VALUE: &str = "canary-erika.example.org";
const RED_VALUE: &str = "red.canary-erika.example.org";
/// Exit codes of a replay below this one are clean: WITNESSED, SIGNED-ONLY and STALE.
const INCOMPLETE: i32 = 12;

/// Withdraws an event with personal data from three hubs, and checks that neither an absence nor a restore brings
/// it back.
pub(crate) fn run_withdrawal_scenario(directory: &Path) -> Result<()> {
    let mut programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    // Without a C compiler, fall back to the real clock.
    programs.clock = ShiftedClock::create_early_in_slot(directory).ok();
    let story = StepReporter::new();
    println!("Personal data is withdrawn from three hubs; one is away, and two are restored from older backups.");

    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;
    let network = Network::start_connected(&programs, &topology)?;

    let client = |hub| Client::create_account(&hub, "analyst", "--kind person --cleared");
    let clients = network.hubs().map(client).collect::<Result<_>>()?;
    let uuid = fixture::small(CANARY).0;
    let held = fixture::small("evidence").0;
    let mut scenario =
        WithdrawalScenario { network, clients, runtime: Runtime::new()?, directory, consortium, uuid, held_uuid: held };

    run_withdrawal_and_restore_steps(&story, &programs, &mut scenario)?;
    scenario.network.stop_all()
}

/// Publishes and withdraws the event, then restores a recipient and the owner.
fn run_withdrawal_and_restore_steps(
    story: &StepReporter,
    programs: &Programs,
    scenario: &mut WithdrawalScenario<'_>,
) -> Result<()> {
    story.run_step("Every hub serves the event, and makes a backup", || scenario.prepare_events_backups_and_hold())?;
    story.run_step("Austria withdraws it while Luxembourg is away", || scenario.test_withdrawal_with_hub_offline())?;
    story.run_step("Luxembourg complies before it serves, and keeps another event on a legal ground", || {
        scenario.test_returning_hub_complies()
    })?;

    story.run_step("Estonia is restored from its older backup", || scenario.test_restore_keeps_withdrawal(RESTORED))?;
    story.run_step("The audit is clean, and shows the destruction", || scenario.export_and_audit_all_hubs(programs))?;
    story.run_step("Austria, the owner, is restored from its older backup", || {
        scenario.test_restore_keeps_withdrawal(OWNER)
    })?;
    story.run_step("No answer and no file of any hub has the canary", || {
        (0..HUBS).try_for_each(|n| scenario.check_canary_is_gone(n))
    })
}

struct WithdrawalScenario<'a> {
    network: Network<'a>,
    clients: Vec<Client>,
    runtime: Runtime,
    directory: &'a Path,
    consortium: String,
    /// The event with the canary.
    uuid: String,
    /// An event that gets a legal hold.
    held_uuid: String,
}

impl WithdrawalScenario<'_> {
    /// Publishes both events, checks that every hub serves the canary, makes backups, and puts the other event
    /// under a legal hold.
    fn prepare_events_backups_and_hold(&mut self) -> Result<()> {
        self.publish_events_and_await_delivery()?;
        for n in 0..HUBS {
            // Otherwise the later searches would prove nothing.
            ensure!(self.find_outputs_containing_canary(n)?.len() >= 5, "hub {n} serves it on too few routes");
            self.network.hub(n).backup(&self.backup_path(n))?;
        }

        self.network
            .hub(AWAY)
            .run_cli(&["object", "legal-hold", "add", &self.held_uuid, "--ground", "court order 12/345"], &[0])?;
        Ok(())
    }

    /// Publishes the event with the canary and the one for the legal hold, and waits for their delivery.
    fn publish_events_and_await_delivery(&mut self) -> Result<()> {
        let (_, mut event) = fixture::small(CANARY);
        let attribute =
            |value, label| json!({ "type": "domain", "to_ids": true, "value": value, "Tag": [{ "name": label }] });
        event["Event"]["Attribute"] = json!([attribute(GREEN_VALUE, "tlp:green"), attribute(RED_VALUE, "tlp:red")]);
        let file = self.directory.join("event.json");
        std::fs::write(&file, event.to_string())?;

        let owner = self.network.hub(OWNER);
        let red_recipient = &self.network.hub(RESTORED).site.country;
        owner.publish(&fixture::write_small(self.directory, "evidence")?.1, &[])?;
        owner.publish(&file, &["--to", red_recipient])?;
        for (n, value) in [(AWAY, GREEN_VALUE), (RESTORED, RED_VALUE)] {
            self.network
                .wait_for(n, "the event", DEADLINE, |hub| Ok((hub.count_search_hits(value)? > 0).then_some(())))?;
        }
        self.network.wait_until_synchronised()
    }

    fn test_withdrawal_with_hub_offline(&mut self) -> Result<()> {
        let owner = self.network.hub(OWNER);
        let refusal = |hub: Hub<'_>, uuid: &str, code| {
            hub.run_cli(&["withdraw", uuid, "--class", "error", "--reason", "r"], &[code])
        };
        refusal(self.network.hub(RESTORED), &self.uuid, 1)?;
        refusal(owner, &fixture::small("unknown").0, NOT_FOUND)?;

        self.network.stop_hub(AWAY)?;
        withdraw(owner, &self.uuid, "personal-data", "names a customer")?;
        withdraw(owner, &self.held_uuid, "source-protection", "names a source")?;
        wait_for_withdrawal_receipts(
            &mut self.network,
            OWNER,
            &self.uuid,
            &[(AWAY, "unreachable"), (RESTORED, "scheduled")],
        )?;

        for n in [OWNER, RESTORED] {
            self.check_canary_is_gone(n)?;
            destroy_copy_once_withdrawn(&mut self.network, n, &self.uuid)?;
        }
        wait_for_withdrawal_receipts(&mut self.network, OWNER, &self.uuid, &[(RESTORED, "destroyed")])
    }

    fn test_returning_hub_complies(&mut self) -> Result<()> {
        self.network.start_stopped_hub(AWAY)?;
        ensure!(
            self.network.hub(AWAY).fetch_object(&self.uuid)?.is_none(),
            "the hub served the withdrawn event after starting"
        );
        self.check_canary_is_gone(AWAY)?;
        self.network
            .hub(AWAY)
            .run_cli(&["object", "withdrawals", "confirm", "--from", &self.network.hub(OWNER).site.country], &[0])?;
        wait_for_withdrawal_receipts(
            &mut self.network,
            OWNER,
            &self.uuid,
            &[(AWAY, "destroyed"), (RESTORED, "destroyed")],
        )?;
        wait_for_withdrawal_receipts(
            &mut self.network,
            OWNER,
            &self.held_uuid,
            &[(AWAY, "held"), (RESTORED, "scheduled")],
        )?;
        print_withdrawal_receipts(self.network.hub(OWNER), &self.held_uuid)
    }

    /// Restores hub `n` from before the withdrawal, and checks that it does not serve the event and destroys it
    /// again.
    ///
    /// The whole data directory is lost, so the backup brings the data keys back too.
    fn test_restore_keeps_withdrawal(&mut self, n: usize) -> Result<()> {
        let hub = self.network.hub(n);
        let backup = self.backup_path(n);

        self.network.wait_until_synchronised()?;
        self.network.stop_hub(n)?;
        disk::remove_directory(&hub.site.data_directory())?;
        hub.run_cli(
            &["hub", "restore", backup.to_str().context("invalid path")?, "--consortium", &self.consortium],
            &[0],
        )?;

        // The event must stay hidden even before `recover` has run.
        self.network.start_stopped_hub(n)?;
        ensure!(hub.fetch_object(&self.uuid)?.is_none(), "the restored hub served the withdrawn event");
        self.check_canary_is_gone(n)?;

        self.network.stop_hub(n)?;
        hub.recover()?;
        self.network.start_stopped_hub(n)?;
        self.network.wait_until_connected()?;
        self.test_restored_copy_is_destroyed(n)
    }

    /// Checks that the restored hub `n` destroys the event again, and that the owner has both recipients' receipts.
    fn test_restored_copy_is_destroyed(&mut self, n: usize) -> Result<()> {
        let hub = self.network.hub(n);
        if n == OWNER {
            // The owner has erased its copy again because of the ERASE leaves in its log.
            hub.run_cli(&["object", "legal-hold", "add", &self.uuid, "--ground", "too late"], &[NOT_FOUND])?;
        } else {
            destroy_copy_once_withdrawn(&mut self.network, n, &self.uuid)?;
        }
        wait_for_withdrawal_receipts(
            &mut self.network,
            OWNER,
            &self.uuid,
            &[(AWAY, "destroyed"), (RESTORED, "destroyed")],
        )
    }

    /// Checks that the audit is clean, shows the destruction at each hub, and still lists who was given the event.
    fn export_and_audit_all_hubs(&mut self, programs: &Programs) -> Result<()> {
        let bundles: Vec<PathBuf> = (0..HUBS).map(|n| self.directory.join(format!("bundle-{n}"))).collect();
        self.network.wait_until_synchronised()?;
        for (hub, bundle) in self.network.hubs().zip(&bundles) {
            hub.export_bundle(bundle)?;
        }
        let replay = audit::run_audit_replay(programs, &bundles, &self.consortium, None)?;
        ensure!(replay.code < INCOMPLETE, "the audit verdict is {}:{}", replay.verdict, replay.format_findings());
        self.check_audit_queries(programs, &bundles)
    }

    /// Prints and checks the auditor's answers on the event's destruction and its recipients.
    fn check_audit_queries(&self, programs: &Programs, bundles: &[PathBuf]) -> Result<()> {
        let ask_and_print = |question: &[&str]| self.run_and_print_audit_query(programs, bundles, question);

        let journey = ask_and_print(&["journey", &self.uuid])?;
        ensure!(
            journey.contains("It destroyed it") && journey.contains("destroyed: EE and LU"),
            "not all are destroyed"
        );

        let releases = ask_and_print(&["releases", "--from", "AT", "--to", "EE"])?;
        ensure!(releases.contains(&self.uuid) && releases.contains(&self.held_uuid), "a release is missing");
        ensure!(
            !ask_and_print(&["releases", "--tlp", "red", "--unnamed"])?.contains(&self.uuid),
            "TLP:RED reached a hub that was not named"
        );
        Ok(())
    }

    /// Asks `cresset-audit` a question, prints the command and its answer, and returns the answer.
    fn run_and_print_audit_query(&self, programs: &Programs, bundles: &[PathBuf], question: &[&str]) -> Result<String> {
        let answer = audit::run_query(programs, bundles, &self.consortium, question)?;
        println!("    $ cresset-audit {} BUNDLES", question.join(" "));
        answer.lines().for_each(|line| println!("{}", format!("    {line}").trim_end()));
        Ok(answer)
    }

    fn check_canary_is_gone(&self, n: usize) -> Result<()> {
        let answers = self.find_outputs_containing_canary(n)?;
        let mut files = 0;
        ensure!(answers.is_empty(), "hub {n} still has it in {answers:?}");
        check_no_file_contains(&self.network.hub(n).site.data_directory(), CANARY.as_bytes(), &mut files)?;
        ensure!(files > 0, "the data directory is empty");
        Ok(())
    }

    /// The commands, and the reading routes of the HTTPS API, that answer with the canary.
    fn find_outputs_containing_canary(&self, n: usize) -> Result<Vec<String>> {
        let hub = self.network.hub(n);
        let mut found = Vec::new();
        let show = ["show", &self.uuid, "-v"];
        for command in [&["list"][..], &show, &["review", "list"], &["object", "withdrawals"], &["audit", "orders"]] {
            if has_canary(&hub.run_cli(command, &[0, NOT_FOUND])?.stdout) {
                found.push(command.join(" "));
            }
        }
        for value in [GREEN_VALUE, RED_VALUE] {
            if hub.count_search_hits(value)? > 0 {
                found.push(format!("search {value}"));
            }
        }

        found.extend(self.find_canary_in_routes(n)?);
        Ok(found)
    }

    /// Calls each reading route in the OpenAPI description of hub `n`, and returns those that answer with the canary.
    fn find_canary_in_routes(&self, n: usize) -> Result<Vec<String>> {
        let hub = self.network.hub(n);
        let description: Value = serde_json::from_slice(&hub.run_cli(&["connector", "openapi"], &[0])?.stdout)?;

        let mut requests = Vec::new();
        for (path, methods) in description["paths"].as_object().context("no routes")? {
            let Some(method) = find_reading_method(path, methods) else { continue };
            let target = fill_path_parameters(path, &self.uuid);
            requests.push(async move {
                let answer = fetch_body(&self.clients[n], method, &target).await?;
                anyhow::Ok(has_canary(&answer).then_some(target))
            });
        }

        let answers = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS).try_collect::<Vec<_>>();
        Ok(self.runtime.block_on(answers)?.into_iter().flatten().collect())
    }

    fn backup_path(&self, n: usize) -> PathBuf {
        self.directory.join(format!("backup-{n}"))
    }
}

/// The method with which a route is read, if any. MISP's searches only read, although they are sent with POST.
fn find_reading_method(path: &str, methods: &Value) -> Option<Method> {
    let is_search = path.ends_with("restSearch") || path.ends_with("/index");
    if is_search && methods.get("post").is_some() {
        Some(Method::POST)
    } else if methods.get("get").is_some() {
        Some(Method::GET)
    } else {
        None
    }
}

fn has_canary(response: &[u8]) -> bool {
    String::from_utf8_lossy(response).contains(CANARY)
}

/// Puts `value` in place of each `{parameter}` of an OpenAPI path, and drops the leading slash.
fn fill_path_parameters(path: &str, value: &str) -> String {
    let segments = path.split('/').skip(1).map(|segment| match segment.split_once('}') {
        Some((_, suffix)) => format!("{value}{suffix}"),
        None => segment.to_owned(),
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Returns the response body for any status, retrying while rate-limited.
async fn fetch_body(client: &Client, method: Method, target: &str) -> Result<Vec<u8>> {
    loop {
        let body = if method == Method::POST { "{}" } else { "" };
        let response = client.build_authenticated_request(method.clone(), target).body(body).send().await?;
        // A failed search would pass for one that finds no canary.
        ensure!(response.status() != StatusCode::INTERNAL_SERVER_ERROR, "`{target}` fails with status 500");
        if response.status() != StatusCode::TOO_MANY_REQUESTS {
            return Ok(response.bytes().await?.to_vec());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
