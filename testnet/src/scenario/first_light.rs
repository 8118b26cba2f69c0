//! The demo: three hubs form a consortium, share an event under TLP, survive an outage and a crash, and are audited.

mod court;
mod search;
mod summary;
mod verdicts;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cresset_sim::SeededRandom;

use self::court::{AUSTRIA, Auditor, ESTONIA, HubExhibits, LUXEMBOURG};
use self::summary::DemoSummary;
use super::{formats, handshake, release_report};
use crate::answers::PublishedObject;
use crate::audit;
use crate::crash::{self, KillPoint};
use crate::figures;
use crate::fixture::{self, BEACON_UUID, UPDATE_VALUE};
use crate::founding::{self, FoundedConsortiumIds, GroupPlan};
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::withdrawal;

const HUBS: usize = 3;
const OFFICERS: usize = 3;
const GROUP: GroupPlan<'_> = GroupPlan { name: "Beacon working group", members: &["AT", "LU"] };
/// How the event is addressed: Estonia by name (it may have TLP:RED), Luxembourg by its group.
const ADDRESSING: [&str; 6] = ["--to", "EE", "--group", GROUP.name, "--lane", "urgent"];
/// Number of events to publish during the crash.
const CRASH_EVENTS: usize = 40;
/// Timeout for other hubs to confirm a checkpoint.
const CONFIRM_DEADLINE: Duration = Duration::from_secs(150);

/// Runs the introductory demo in `directory`, and prints its summary. Three real hubs form a consortium, share an
/// event, survive an outage and a crash, and are audited. `seed` chooses the moment of the crash, and the bit that
/// is flipped to show that the audit detects tampering.
pub(crate) fn run_introductory_demo(directory: &Path, seed: u64) -> Result<()> {
    let programs = Programs::locate_with_optional_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("First light: three national hubs share one event under TLP, and an auditor checks what happened.");
    println!("Everything runs on this machine, with the real programs, in {}.", directory.display());

    // Create the keys and the signed member list, with one sharing group. `story` prints each step as it runs.
    let founded = founding::found_consortium(&story, &programs, &topology, Some(GROUP))?;
    let mut network =
        story.run_step("Start the three hubs", || start_hubs_and_print_status(&story, &programs, &topology))?;
    story.run_step("A TLS client without post-quantum key exchange tries to connect", || {
        check_classical_tls_is_refused(&story, &network)
    })?;

    // The remaining steps share this state.
    let mut demo = FirstLightDemo {
        story: &story,
        network: &mut network,
        directory,
        founded,
        random: SeededRandom::new(seed),
        agreed_at: 0,
    };
    let summary = demo.run_steps(&programs)?;
    let consortium = demo.founded.consortium;
    drop(network);

    print_conclusion(&story, &summary, &programs, directory, &consortium);
    Ok(())
}

/// Prints the summary, and what the reader can try next.
fn print_conclusion(
    story: &StepReporter,
    summary: &DemoSummary,
    programs: &Programs,
    directory: &Path,
    consortium: &str,
) {
    println!("\nSummary");
    summary.print(story);
    println!("\nOpen the auditor's report in a browser:\n    {}", report_path(directory).display());
    println!("\nVerify the exhibit yourself:");
    let verifier = programs.directory().join("cresset-audit");
    println!("    {} verify {} --consortium {consortium}", verifier.display(), exhibit_path(directory).display());
    println!("\nNext: start three hubs with sample accounts and this event, and get commands to try:");
    println!("    {} up --samples", programs.directory().join("cresset-testnet").display());
}

/// The report is written next to the network's directory, because that is removed at the end.
fn report_path(directory: &Path) -> PathBuf {
    directory.with_added_extension("html")
}

fn exhibit_path(directory: &Path) -> PathBuf {
    directory.with_added_extension("exhibit")
}

fn start_hubs_and_print_status<'a>(
    story: &StepReporter,
    programs: &'a Programs,
    topology: &'a Topology,
) -> Result<Network<'a>> {
    let network = Network::start_connected(programs, topology)?;

    let mut rows = Vec::new();
    for (n, hub) in network.hubs().enumerate() {
        let memory =
            network.pid(n).and_then(figures::read_resident_mib).map_or_else(String::new, |mib| format!("{mib} MiB"));
        let status = hub.fetch_status()?;
        let what = format!("{} peers connected, {} log entries", status.peers, status.signed_size);
        rows.push(vec![hub.site.name.clone(), format!("127.0.0.1:{}", hub.site.port), memory, what]);
    }
    story.print_table(&rows);
    Ok(network)
}

fn check_classical_tls_is_refused(story: &StepReporter, network: &Network<'_>) -> Result<()> {
    match handshake::check_classical_client_is_refused(network.hub(AUSTRIA).site)? {
        Some(answer) => {
            story.print_text(&format!("Hubs require a hybrid key exchange with ML-KEM-1024 and P-384. {answer}."))
        }
        None => crate::skip::report_skip_or_fail("scenario first-light", "the program `openssl`", "openssl")?,
    }
    Ok(())
}

struct FirstLightDemo<'t, 'a> {
    story: &'t StepReporter,
    network: &'t mut Network<'a>,
    directory: &'t Path,
    founded: FoundedConsortiumIds,
    random: SeededRandom,
    /// POSIX seconds at which all hubs held everything, before the crash.
    agreed_at: u64,
}

impl FirstLightDemo<'_, '_> {
    /// Plays the demo's story on three running hubs: sharing, taking an event back, an outage, a crash and an
    /// audit. Each step prints its title and checks its own outcome. Returns the measurements for the closing
    /// summary.
    fn run_steps(&mut self, programs: &Programs) -> Result<DemoSummary> {
        let mut summary = DemoSummary::default();

        // The sample event has parts with different sharing restrictions, so the hubs get different parts of it.
        let event = fixture::write_beacon(self.directory, self.group()?)?;
        self.run_step("Austria previews what each hub would receive (dry run)", |demo| {
            demo.preview_publish_with_dry_run(&event)
        })?;
        self.run_step("Austria publishes the event", |demo| demo.publish_and_check_delivery(&event, &mut summary))?;

        self.run_step("Austria shares a STIX bundle and a CSAF advisory", |demo| {
            formats::share_demo_bundle_and_advisory(demo.story, demo.network, demo.directory)
        })?;
        self.run_step("Austria withdraws an event that it published by mistake", |demo| {
            withdrawal::demonstrate_withdrawal_and_legal_hold(demo.story, demo.network, demo.directory)
        })?;

        // Neither an outage nor a crash may lose anything.
        self.run_step("Luxembourg is offline while Austria publishes an update", |demo| {
            demo.test_catch_up_after_outage(&mut summary)
        })?;
        self.run_step("Austria is killed (kill -9) while it publishes", |demo| demo.test_crash_recovery(&mut summary))?;

        // The hubs are stopped before the audit, to show that it needs only their exports.
        let bundles = self.run_step("Each hub exports its log for its auditor", |demo| {
            demo.await_confirmation_and_export_bundles(&mut summary)
        })?;
        summary.sign_ms = figures::read_last_signing_ms(self.network.hub(ESTONIA).site)?;
        let exhibits = HubExhibits::write(self.network, self.directory)?;
        self.network.stop_all()?;
        self.run_step("An auditor verifies all three logs offline", |demo| {
            demo.audit_bundles(programs, &bundles, &mut summary)
        })?;

        let story = self.story;
        let auditor = Auditor { story, programs, consortium: &self.founded.consortium, bundles: &bundles };
        summary.rule =
            story.run_step("The auditor asks who got Austria's TLP:RED", || auditor.check_rule(self.agreed_at))?;
        story.run_step("The auditor proves the event to a court", || {
            auditor.prove_event(&exhibits, &exhibit_path(self.directory))
        })?;
        Ok(summary)
    }

    fn run_step<T>(&mut self, title: &str, body: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let story = self.story;
        story.run_step(title, || body(self))
    }

    fn preview_publish_with_dry_run(&mut self, event: &Path) -> Result<()> {
        let before = self.network.hub(AUSTRIA).fetch_status()?.size;
        let options: Vec<&str> = ADDRESSING.into_iter().chain(["--dry-run"]).collect();
        let object = self.publish_single_object(event, &options)?;

        self.story.print_text(&format!(
            "The MISP event has {} parts (units) with mixed TLP labels, and one identifies a victim. It is addressed to \
             Estonia by name, and to the working group of Austria and Luxembourg.",
            object.units
        ));
        release_report::print_releases(self.story, &object, &|country| self.hub_name(country));

        if !object.views.is_empty() || object.release.is_some() {
            bail!("a dry run released something");
        }
        let after = self.network.hub(AUSTRIA).fetch_status()?.size;
        self.story.print_text(&format!("Nothing was sent: the log has {after} entries, and had {before} before."));
        Ok(())
    }

    /// Publishes the event at Austria, times its delivery, and checks that each hub got exactly what was released
    /// to it.
    fn publish_and_check_delivery(&mut self, event: &Path, summary: &mut DemoSummary) -> Result<()> {
        let began = Instant::now();
        let object = self.publish_single_object(event, &ADDRESSING)?;
        summary.publish_time = began.elapsed();
        summary.units = object.units;
        for hub in &object.hubs {
            summary.released.push((self.hub_name(&hub.country), hub.released.len(), hub.held.len()));
        }

        self.wait_for_version(&[LUXEMBOURG, ESTONIA], &object)?;
        summary.delivery_time = began.elapsed();
        self.network.wait_until_synchronised()?;

        self.print_delivery(&object, summary);
        self.check_unit_counts_and_proofs(&object)?;
        search::check_and_print_search_results(self.story, self.network)
    }

    /// Prints what Austria sent, and how long that took.
    fn print_delivery(&self, object: &PublishedObject, summary: &DemoSummary) {
        self.story.print_text(&format!(
            "Austria sent {} views of the event, each encrypted for its recipients only. The views and the policy decision \
             are {} entries in its log, signed in {:.0} ms. Both other hubs had the event after {:.1} s.",
            object.views.len(),
            object.leaves().count(),
            summary.publish_time.as_secs_f64() * 1_000.0,
            summary.delivery_time.as_secs_f64()
        ));
    }

    /// Checks that each hub has as many units as the publish response reported, and a valid inclusion proof.
    fn check_unit_counts_and_proofs(&self, object: &PublishedObject) -> Result<()> {
        for release in &object.hubs {
            let hub = self.find_hub_index(&release.country)?;
            let shown = self.network.hub(hub).fetch_object(&object.uuid)?.context("the object is gone")?;
            if shown.units.len() != release.released.len() || !shown.included {
                let has = shown.units.len();
                let promised = release.released.len();
                bail!(
                    "{} holds {has} units, {promised} were released to it; proof: {}",
                    release.country,
                    shown.included
                );
            }
        }
        Ok(())
    }

    /// Publishes an update while Luxembourg is stopped, and checks that it catches up after its restart.
    fn test_catch_up_after_outage(&mut self, summary: &mut DemoSummary) -> Result<()> {
        let object = self.publish_update_during_outage()?;
        self.restart_and_time_catch_up(&object, summary)
    }

    /// Stops Luxembourg, and publishes an update that Estonia receives.
    fn publish_update_during_outage(&mut self) -> Result<PublishedObject> {
        let update = fixture::write_beacon_update(self.directory, self.group()?)?;
        self.network.stop_hub(LUXEMBOURG)?;
        self.story.print_text("Luxembourg stops (SIGTERM).");

        let object = self.publish_single_object(&update, &ADDRESSING)?;
        self.wait_for_version(&[ESTONIA], &object)?;
        self.story.print_text(&format!(
            "Austria publishes version {} with one more domain under TLP:GREEN. Estonia has it.",
            object.version
        ));
        Ok(object)
    }

    /// Restarts Luxembourg, and times how long it takes to get the update that it missed.
    fn restart_and_time_catch_up(&mut self, object: &PublishedObject, summary: &mut DemoSummary) -> Result<()> {
        let began = Instant::now();
        self.network.start_stopped_hub(LUXEMBOURG)?;
        self.wait_for_version(&[LUXEMBOURG], object)?;
        self.network.wait_until_synchronised()?;
        // More leaves may follow within this second, so use the previous one.
        self.agreed_at = jiff::Timestamp::now().as_second().unsigned_abs().saturating_sub(1);
        summary.catch_up_time = began.elapsed();

        if self.network.hub(LUXEMBOURG).count_search_hits(UPDATE_VALUE)? == 0 {
            bail!("Luxembourg has the update but does not find `{UPDATE_VALUE}`");
        }
        self.story.print_text(&format!(
            "Luxembourg restarts and catches up in {:.1} s. There, `cresset search {UPDATE_VALUE}` now finds the event.",
            summary.catch_up_time.as_secs_f64()
        ));
        Ok(())
    }

    /// Kills Austria while it publishes, and checks that no acknowledged event is lost.
    fn test_crash_recovery(&mut self, summary: &mut DemoSummary) -> Result<()> {
        let files = crash::write_events(self.directory, "crash", CRASH_EVENTS)?;
        let moment = KillPoint::pick_random(CRASH_EVENTS, &mut self.random);
        let promises = crash::kill_while_publishing(self.network, AUSTRIA, &files, moment)?;
        summary.acknowledged = promises.objects.len();
        summary.unanswered = promises.unanswered;
        self.story.print_text(&format!(
            "Three clients publish {CRASH_EVENTS} small events. Austria is killed {} ms after acknowledgement number {}. In \
             total, {} events were acknowledged and {} were not.",
            moment.then_ms, moment.acknowledged, summary.acknowledged, summary.unanswered
        ));

        self.restart_and_check_nothing_lost(&promises, summary)
    }

    /// Restarts Austria, and checks that every event that it had acknowledged reaches all hubs.
    fn restart_and_check_nothing_lost(
        &mut self,
        promises: &crash::AcknowledgedPublishes,
        summary: &mut DemoSummary,
    ) -> Result<()> {
        let began = Instant::now();
        self.network.start_stopped_hub(AUSTRIA)?;
        self.network.wait_until_connected()?;
        summary.restart_time = began.elapsed();

        self.network.wait_until_synchronised()?;
        crash::check_acknowledged_data_present(self.network, AUSTRIA, promises)?;
        self.story.print_text(&format!(
            "After restarting, Austria checks its log against its peers' copies, and can sign again after {:.1} s. Every \
             acknowledged event is in its log and at all three hubs, and all copies of the log agree.",
            summary.restart_time.as_secs_f64()
        ));
        Ok(())
    }

    fn await_confirmation_and_export_bundles(&mut self, summary: &mut DemoSummary) -> Result<Vec<PathBuf>> {
        self.wait_for_peer_checkpoint_confirmations()?;
        let mut bundles = Vec::new();
        let mut rows = Vec::new();
        for n in 0..HUBS {
            let hub = self.network.hub(n);
            let bundle = self.directory.join(format!("bundle-{}", hub.site.country.to_lowercase()));
            let exported = hub.export_bundle(&bundle)?;
            let status = hub.fetch_status()?;
            summary.leaves += status.signed_size;
            summary.objects = summary.objects.max(status.objects);
            let description = format!(
                "{} files, {} entries: its own log and its copies of the other logs",
                exported.files, exported.leaves
            );
            rows.push(vec![hub.site.name.clone(), description]);
            bundles.push(bundle);
        }
        self.story.print_table(&rows);
        Ok(bundles)
    }

    /// Waits until the other hubs confirm a checkpoint that covers the event, after which any rewrite is detectable.
    fn wait_for_peer_checkpoint_confirmations(&mut self) -> Result<()> {
        self.story.print_text(
            "Waiting about a minute for each hub to record the other hubs' signed checkpoints in its own log.",
        );
        let others = HUBS - 1;
        let confirmed = self.network.wait_for(AUSTRIA, "the others to confirm the event", CONFIRM_DEADLINE, |hub| {
            let countries = hub.fetch_object(BEACON_UUID)?.context("the event is gone")?.anchoring.confirmed_by;
            if countries.len() < others {
                bail!("it is confirmed by {} of {others}", countries.len());
            }
            Ok(Some(countries))
        })?;
        let names: Vec<String> = confirmed.iter().map(|country| self.hub_name(country)).collect();
        self.story.print_text(&format!(
            "The logs of {} now confirm the event, so Austria can no longer deny publishing it.",
            names.join(" and ")
        ));
        Ok(())
    }

    /// Audits the exported bundles, writes the report, and checks that one flipped bit changes the verdict.
    fn audit_bundles(&mut self, programs: &Programs, bundles: &[PathBuf], summary: &mut DemoSummary) -> Result<()> {
        let began = Instant::now();
        let untouched = audit::run_audit_replay(programs, bundles, &self.founded.consortium, Some(self.agreed_at))?;
        let seconds = began.elapsed().as_secs_f64();
        summary.verdict = untouched.verdict.clone();
        self.story.print_text(&format!(
            "The auditor verifies every log entry, signature and release decision from the three exported bundles alone, in \
             {seconds:.1} s. Everything up to the update must also be confirmed in another hub's log."
        ));

        if untouched.code >= FAULT_MIN {
            bail!("the audit of what the hubs exported is {}:{}", untouched.verdict, untouched.format_findings());
        }
        audit::write_report(programs, bundles, &self.founded.consortium, self.agreed_at, &report_path(self.directory))?;

        summary.flipped_verdict = self.check_bit_flip_changes_verdict(programs, bundles, &untouched)?;
        Ok(())
    }

    /// Audits the bundles with one bit flipped, and returns the verdict, which must differ from that of `untouched`.
    fn check_bit_flip_changes_verdict(
        &mut self,
        programs: &Programs,
        bundles: &[PathBuf],
        untouched: &audit::AuditRunResult,
    ) -> Result<String> {
        // The flip is undone at once, so that the bundle stays as it was exported.
        let flip = audit::flip_random_bit(&bundles[AUSTRIA], &mut self.random)?;
        let flipped = audit::run_audit_replay(programs, bundles, &self.founded.consortium, Some(self.agreed_at))?;
        flip.undo()?;

        verdicts::print_verdicts(self.story, untouched, &flipped, &flip);
        if flipped.verdict == untouched.verdict {
            bail!("a flipped bit did not change the verdict: {} at {}", flip.name, flip.position);
        }
        Ok(flipped.verdict)
    }

    /// Publishes a document with one object.
    fn publish_single_object(&self, file: &Path, options: &[&str]) -> Result<PublishedObject> {
        let mut objects = self.network.hub(AUSTRIA).publish(file, options)?.objects;
        match (objects.pop(), objects.is_empty()) {
            (Some(object), true) => Ok(object),
            _ => bail!("expected exactly one object in the publish response"),
        }
    }

    fn wait_for_version(&mut self, hubs: &[usize], object: &PublishedObject) -> Result<()> {
        for &n in hubs {
            let what = format!("version {} of the event", object.version);
            self.network.wait_for(n, &what, ARRIVAL_DEADLINE, |hub| {
                Ok(hub.fetch_object(&object.uuid)?.filter(|shown| shown.summary.version == object.version).map(drop))
            })?;
        }
        Ok(())
    }

    fn group(&self) -> Result<&str> {
        self.founded.group.as_deref().context("the roster has no group")
    }

    fn hub_name(&self, country: &str) -> String {
        let site = self.network.hubs().map(|hub| hub.site).find(|site| site.country == country);
        site.map_or_else(|| country.to_owned(), |site| site.name.clone())
    }

    fn find_hub_index(&self, country: &str) -> Result<usize> {
        let position = self.network.hubs().position(|hub| hub.site.country == country);
        position.with_context(|| format!("unknown hub {country}"))
    }
}

/// How long an object may take to arrive.
const ARRIVAL_DEADLINE: Duration = Duration::from_secs(60);
/// The lowest exit code of `cresset-audit replay` that means a verification failure.
const FAULT_MIN: i32 = 20;
