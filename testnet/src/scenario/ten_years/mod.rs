//! Ten years of a consortium on a shifted clock, run only with the commands of the guides.

pub(crate) mod adoption;
mod ceremony;
mod consortium;
mod people;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use self::consortium::{AUSTRIA, Consortium, DEADLINE};
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture};

const FIRST_HUBS: usize = 3;
const LUXEMBOURG: usize = 1;
const ESTONIA: usize = 2;
const FRANCE: usize = 3;
/// The usual step of the clock, in days: certificates are then due, but still valid.
const QUARTER: i64 = 87;
const TEN_YEARS: i64 = 3_653;

/// Runs a consortium for ten years on a shifted clock, then checks that no event is lost and that the audit passes.
pub(crate) fn run_ten_year_scenario(directory: &Path) -> Result<()> {
    let mut programs = Programs::locate_with_optional_token()?;
    let topology = Topology::create(directory, FIRST_HUBS + 1, 0)?;
    let clock = ShiftedClock::create(directory)?.enable_for_all_programs();
    programs.clock = Some(clock.clone());
    let story = StepReporter::new();

    let consortium = story.run_step("Found the consortium", || {
        let mut consortium = Consortium::create_without_hubs(&programs, &topology, &story)?;
        consortium.admit_first_hubs(FIRST_HUBS)?;
        Ok(consortium)
    })?;

    let mut timeline = Timeline { consortium, clock, day: 0, events: Vec::new() };
    simulate_ten_years(&story, &mut timeline)?;
    story.run_step("Nothing is lost", || check_hubs_hold_all_events(&story, &mut timeline))?;
    story.run_step("The audit", || advance_clock_and_await_audit(&story, &programs, &timeline, directory))?;

    timeline.consortium.network.stop_all()
}

/// Plays ten years of a consortium's life by moving the hubs' clock forward. Most years bring something that it
/// must survive, such as a new member or an expiring certificate. In the routine part of a year, some quarters pass,
/// the hubs share events, and all keys rotate.
fn simulate_ten_years(story: &StepReporter, timeline: &mut Timeline<'_>) -> Result<()> {
    // The members change.
    story.run_step("Year 1: certificates renew, and each hub rotates its keys", || timeline.run_first_year())?;
    story.run_step("Year 2: France joins", || timeline.simulate_year_with_new_member())?;
    story.run_step("Year 3: an officer is replaced", || {
        timeline.consortium.replace_officer()?;
        timeline.simulate_rest_of_year(4)
    })?;

    // The certificate authorities fail, and are renewed.
    story.run_step("Year 4: 120 days without the issuing service", || timeline.simulate_issuing_service_outage())?;
    story.run_step("Year 5: the issuing CA gets a new certificate", || {
        timeline.advance_quarters(2)?;
        timeline.consortium.renew_issuing_ca()?;
        timeline.simulate_rest_of_year(2)
    })?;
    story.run_step("Year 6", || timeline.simulate_rest_of_year(4))?;
    story.run_step("Year 7: Estonia is away for half a year, and misses a new root", || {
        timeline.simulate_long_absence()
    })?;
    story.run_step("Year 8", || timeline.simulate_rest_of_year(4))?;

    // The signed member list (roster) runs out.
    story.run_step("Year 9: the officers let the roster expire", || timeline.simulate_expired_roster())?;
    story.run_step("Year 10", || {
        timeline.simulate_rest_of_year(4)?;

        // A test quarter is a little shorter than a real one, so add quarters until ten full years have passed.
        timeline.advance_quarters((TEN_YEARS - timeline.day) / QUARTER + 1)?;
        timeline.share_events()
    })
}

/// Checks that every hub has the events of all years that were meant for it.
fn check_hubs_hold_all_events(story: &StepReporter, timeline: &mut Timeline<'_>) -> Result<()> {
    timeline.wait_for_events()?;
    story.print_text(&format!(
        "On day {}, every hub has its share of all {} events.",
        timeline.day,
        timeline.events.len()
    ));
    Ok(())
}

/// Waits until the audit confirms every log up to now.
fn advance_clock_and_await_audit(
    story: &StepReporter,
    programs: &Programs,
    timeline: &Timeline<'_>,
    directory: &Path,
) -> Result<()> {
    let until = timeline.clock.now()?.cast_unsigned();
    timeline.clock.advance_one_log_time_slot()?;
    let Consortium { network, id, .. } = &timeline.consortium;
    audit::export_bundles_until_witnessed(programs, network, &directory.join("bundles"), id, until, None)?;
    story.print_text("WITNESSED.");
    Ok(())
}

struct Timeline<'a> {
    consortium: Consortium<'a>,
    clock: ShiftedClock,
    day: i64,
    events: Vec<PublishedEvent>,
}

struct PublishedEvent {
    uuid: String,
    /// False if it is older than the history that the officers grant France.
    is_for_france: bool,
}

impl Timeline<'_> {
    fn run_first_year(&mut self) -> Result<()> {
        self.share_events()?;
        self.advance_quarters(2)?;
        self.share_events()?;
        self.advance_quarters(2)?;
        self.consortium.check_and_print_task_effort("Renew all certificates four times", 0, 0)?;
        self.consortium.rotate_keys(&[AUSTRIA])?;
        self.consortium.rotate_keys(&[LUXEMBOURG])?;
        self.consortium.rotate_keys_by_file(ESTONIA)
    }

    fn simulate_year_with_new_member(&mut self) -> Result<()> {
        self.events.iter_mut().for_each(|event| event.is_for_france = false);
        self.share_events()?;
        self.advance_quarters(1)?;
        self.consortium.admit_hub(FRANCE)?;
        self.wait_for_events()?;
        self.simulate_rest_of_year(3)
    }

    fn simulate_issuing_service_outage(&mut self) -> Result<()> {
        self.consortium.stop_issuing_service()?;
        self.expire_certificates_and_check_warnings(120, "cannot connect")?;
        let hubs = self.consortium.network.running_hubs();
        self.consortium.trigger_and_await_new_certificates(&hubs, Consortium::start_issuing_service)?;
        self.consortium.check_and_print_task_effort(
            "Start the issuing service, which renews the expired certificates",
            1,
            0,
        )?;
        self.share_events()?;
        self.advance_days_and_await_renewal(60)?;
        self.simulate_rest_of_year(2)
    }

    fn simulate_long_absence(&mut self) -> Result<()> {
        self.consortium.network.stop_hub(ESTONIA)?;
        self.advance_days_and_await_renewal(61)?;
        self.consortium.replace_root()?;
        // After two rotations, Estonia's roster lists none of the TLS keys that its peers have.
        for _ in 0..2 {
            self.advance_days_and_await_renewal(61)?;
            self.share_events()?;
            self.consortium.rotate_keys(&[AUSTRIA, LUXEMBOURG, FRANCE])?;
        }
        self.consortium.trigger_and_await_new_certificates(&[ESTONIA], |consortium| {
            consortium.network.start_stopped_hub(ESTONIA)
        })?;
        self.consortium.network.wait_until_connected()?;
        self.wait_for_events()?;
        self.consortium.check_and_print_task_effort("Return after 183 days", 0, 0)?;
        self.simulate_rest_of_year(2)
    }

    fn simulate_expired_roster(&mut self) -> Result<()> {
        self.advance_quarters(4)?;
        self.expire_certificates_and_check_warnings(91, "the roster has expired")?;
        let hubs = self.consortium.network.running_hubs();
        self.consortium.trigger_and_await_new_certificates(&hubs, Consortium::sign_pending_changes)?;
        self.consortium.check_and_print_task_effort("Renew the expired roster and certificates", 2, 0)?;
        self.simulate_rest_of_year(0)
    }

    /// Restarts the hubs after `days` without renewal. Each must be cut off, and tell its operator why.
    fn expire_certificates_and_check_warnings(&mut self, days: i64, cause: &str) -> Result<()> {
        let network = &mut self.consortium.network;
        let hubs = network.running_hubs();
        network.stop_all()?;
        self.day += days;
        self.clock.set_offset_days(self.day)?;
        network.start_all()?;

        for n in hubs {
            network.wait_for(n, &format!("the warning `{cause}`"), DEADLINE, |hub| {
                Ok(has_issuing_service_warning(&hub.run_json(&["status"])?, cause).then_some(()))
            })?;
            ensure!(network.hub(n).fetch_status()?.peers == 0, "a hub has connected with an expired certificate");
        }
        Ok(())
    }

    fn simulate_rest_of_year(&mut self, quarters: i64) -> Result<()> {
        self.advance_quarters(quarters)?;
        self.share_events()?;
        let hubs = self.consortium.network.running_hubs();
        self.consortium.rotate_keys(&hubs)
    }

    fn advance_quarters(&mut self, quarters: i64) -> Result<()> {
        (0..quarters).try_for_each(|_| self.advance_days_and_await_renewal(QUARTER))
    }

    /// Moves the clock so far that every running hub must renew its certificate.
    fn advance_days_and_await_renewal(&mut self, days: i64) -> Result<()> {
        self.day += days;
        let hubs = self.consortium.network.running_hubs();
        self.consortium.trigger_and_await_new_certificates(&hubs, |_| self.clock.set_offset_days(self.day))
    }

    /// Every running hub publishes an event, and receives those of the others.
    fn share_events(&mut self) -> Result<()> {
        self.consortium.network.wait_until_connected()?;
        for n in self.consortium.network.running_hubs() {
            let hub = self.consortium.network.hub(n);
            let (uuid, file) = fixture::write_small(&hub.site.directory, &format!("event-{}", self.events.len()))?;
            hub.publish(&file, &[])?;
            self.events.push(PublishedEvent { uuid, is_for_france: true });
        }
        self.wait_for_events()
    }

    /// Waits until each running hub serves exactly the events that are meant for it.
    fn wait_for_events(&mut self) -> Result<()> {
        for n in self.consortium.network.running_hubs() {
            let events = self.events.iter().filter(|event| n != FRANCE || event.is_for_france);
            let expected: BTreeSet<String> = events.map(|event| event.uuid.clone()).collect();
            self.consortium.network.wait_for(n, "the events", DEADLINE, |hub| {
                let held: BTreeSet<String> = hub.list_newest_objects()?.into_iter().map(|object| object.uuid).collect();
                ensure!(held == expected, "missing: {:?}; unexpected: {:?}", &expected - &held, &held - &expected);
                Ok(Some(()))
            })?;
        }
        Ok(())
    }
}

/// Whether a hub's `status` has a warning about the issuing service that names `cause`.
fn has_issuing_service_warning(status: &Value, cause: &str) -> bool {
    let mut warnings = status["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    warnings.any(|warning| warning.contains("issuing service") && warning.contains(cause))
}
