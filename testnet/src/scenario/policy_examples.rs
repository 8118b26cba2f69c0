//! Every example policy of the manual is adopted at a running hub, and has to change what that hub releases or serves.
//!
//! `cresset policy test` feeds a rule the facts of its cases. Only a running hub shows that it supplies those facts itself.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::answers::PublishOutput;
use crate::eventually::poll_until_some;
use crate::fixture;
use crate::founding::{self, GroupPlan, TestPkiAdmin};
use crate::hub::{Hub, PENDING};
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs, capture_output, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::Topology;

const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// The hub that adopts the examples.
const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const GROUP: GroupPlan<'_> = GroupPlan { name: "Players", members: &["AT", "LU"] };
/// The group that the exercise example names; an operator puts their own in its place.
const EXAMPLE_GROUP: &str = "c7be2026c7be2026c7be2026c7be2026";
const DEADLINE: Duration = Duration::from_secs(120);

type Check = fn(&PolicyExamplesScenario<'_>) -> Result<()>;

macro_rules! example {
    ($name:literal, $check:expr) => {
        ($name, include_str!(concat!("../../../docs/guides/policies/", $name, "/rules.cedar")), $check)
    };
}

/// Name, rules, and the check of their effect.
const EXAMPLES: [(&str, &str, Check); 9] = [
    example!("bridge", bridge),
    example!("contribution", contribution),
    example!("country-caveat", country_caveat),
    example!("embargo", embargo),
    example!("exercise", exercise),
    example!("feed-licence", feed_licence),
    example!("sector-constituents", sector_constituents),
    example!("telemetry", telemetry),
    example!("block-lists", block_lists),
];

/// It takes two people to replace a policy that asks for a second person, so each of these is the last one of its hub.
const LAST_EXAMPLES: [(&str, &str, Check); 2] =
    [example!("four-eyes", four_eyes), example!("health-victims", health_victims)];

/// A rule on the kind of an object, asked when it is served.
const NOTIFICATIONS: &str = r#"@id("notifications-stay-here")
@words("a victim's notification is for our own organisation only")
forbid (principal, action in [Action::"serve", Action::"export"], resource)
when { resource.kind == "victim-notification" && !principal.own };
"#;

pub(crate) fn run(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("The example policies of the manual, each at a running hub.");
    let founded = founding::found_consortium(&story, &programs, &topology, Some(GROUP))?;
    let mut network = Network::start(&programs, &topology, DaemonLifetime::Story)?;
    network.wait_until_connected()?;
    let hub = network.hub(AUSTRIA);
    let peer = network.hub(LUXEMBOURG);
    story.run_step("Luxembourg contributes nothing, and Estonia's hub is a bridge under Swiss law", || {
        let office = TestPkiAdmin { programs: &programs, topology: &topology };
        let body = directory.join("roster-2.body.cbor");
        let mut next = programs.command("cresset-pki");
        next.args(["roster", "next", "--roles", "LU=contribution-0", "--jurisdiction", "EE=CH", "--out"]).arg(&body);
        next.args(["--roles", "EE=bridge"]);
        next.arg("--officer").arg(founding::keyholder_file(&topology.officers[0]));
        run_program(office.add_roster_arguments(&mut next, 1, &founded.consortium), &[0])?;
        office.sign_and_assemble_roster(&body, 2, &founded.consortium)?;
        network.hubs().try_for_each(|hub| hub.import_roster(&office.roster_path(2)))
    })?;
    let examples = PolicyExamplesScenario {
        own: Client::create_default_account(&hub)?,
        energy: Client::create_account(&hub, "grid.example", "--kind constituent --need-to-know --sector energy")?,
        bank: Client::create_account(&hub, "bank.example", "--kind constituent --need-to-know --sector banking")?,
        runtime: Runtime::new()?,
        events: Cell::new(0),
        hub,
        peer,
        directory,
    };
    let group = founded.group.context("the group was not founded")?;
    let on_kind: (&str, &str, Check) = ("notifications", NOTIFICATIONS, notifications);
    let at_austria = EXAMPLES.into_iter().chain([on_kind]).map(|example| (hub, example));
    for (hub, (name, rules, check)) in at_austria.chain([hub, peer].into_iter().zip(LAST_EXAMPLES)) {
        story.run_step(name, || {
            let file = directory.join(format!("{name}.cedar"));
            std::fs::write(&file, rules.replace(EXAMPLE_GROUP, &group))?;
            run_program(hub.command(&["policy", "adopt", "--reason", "example"]).arg(&file), &[0])?;
            check(&examples)
        })?;
    }
    network.stop_all()
}

struct PolicyExamplesScenario<'a> {
    hub: Hub<'a>,
    peer: Hub<'a>,
    directory: &'a Path,
    runtime: Runtime,
    /// Accounts at `hub`: its own organisation, and two constituents with need to know.
    own: Client,
    energy: Client,
    bank: Client,
    events: Cell<usize>,
}

/// An event with one domain.
struct Event {
    uuid: String,
    value: String,
    file: PathBuf,
}

impl PolicyExamplesScenario<'_> {
    fn event(&self, tags: &[&str]) -> Result<Event> {
        let name = format!("example-{}", self.events.replace(self.events.get() + 1));
        let (uuid, mut event) = fixture::small(&name);
        event["Event"]["Tag"] = tags.iter().map(|name| json!({ "name": name })).collect();
        let value = event["Event"]["Attribute"][0]["value"].as_str().context("the event has no value")?.to_owned();
        let file = self.directory.join(format!("{name}.json"));
        std::fs::write(&file, event.to_string())?;
        Ok(Event { uuid, value, file })
    }

    /// Checks which countries would get the domain of an event, and that `rule` holds it back from another.
    fn releases(&self, tags: &[&str], options: &[&str], to: &[&str], rule: Option<&str>) -> Result<()> {
        let mut command = self.hub.command(&["--json", "publish", "--dry-run"]);
        let answer = capture_output(command.arg(self.event(tags)?.file).args(options))?;
        let plan: PublishOutput = serde_json::from_slice(&answer.stdout)
            .with_context(|| format!("no plan: {}", String::from_utf8_lossy(&answer.stderr)))?;
        let hubs = &plan.objects.first().context("the plan is empty")?.hubs;
        let gets = hubs.iter().filter(|hub| hub.released.iter().any(|unit| unit.label.contains("domain")));
        let gets: BTreeSet<&str> = gets.map(|hub| hub.country.as_str()).collect();
        ensure!(gets == to.iter().copied().collect(), "{tags:?} {options:?} goes to {gets:?}, not to {to:?}");
        let rules: BTreeSet<&str> = hubs.iter().flat_map(|hub| &hub.held).map(|held| held.rule.as_str()).collect();
        ensure!(rule.is_none_or(|rule| rules.contains(rule)), "{tags:?} is held by {rules:?}, not by {rule:?}");
        Ok(())
    }

    fn needs_second_person(&self, hub: Hub<'_>, tags: &[&str], options: &[&str]) -> Result<bool> {
        let mut publish = hub.command(&["--json", "publish"]);
        let output = run_program(publish.arg(self.event(tags)?.file).args(options), &[0, PENDING])?;
        let published: Value = serde_json::from_slice(&output.stdout)?;

        let object = &published["objects"][0];
        Ok(object["outcome"] == "waiting" && object["causes"].to_string().contains("second-person:"))
    }

    /// Publishes an event at the other hub and waits until it is here.
    fn receive(&self, tags: &[&str]) -> Result<Event> {
        let event = self.event(tags)?;
        self.peer.publish(&event.file, &["--to", "AT", "--lane", "urgent"])?;
        poll_until_some("the event to arrive", DEADLINE, || self.hub.fetch_object(&event.uuid))?;
        Ok(event)
    }

    fn finds(&self, client: &Client, format: &str, event: &Event) -> Result<bool> {
        let query: Value = json!({ "returnFormat": format, "eventid": event.uuid, "min_score": 0 });
        let answer = self.runtime.block_on(client.post("attributes/restSearch", query.to_string()))?;
        Ok(String::from_utf8_lossy(&answer).contains(&event.value))
    }

    /// Checks who finds an event: the own organisation, the energy company, the bank.
    fn serves(&self, event: &Event, expected: [bool; 3]) -> Result<()> {
        let clients = [&self.own, &self.energy, &self.bank];
        let found = clients.iter().map(|client| self.finds(client, "json", event)).collect::<Result<Vec<_>>>()?;
        ensure!(found == expected, "own organisation, energy company and bank find it: {found:?}, not {expected:?}");
        Ok(())
    }
}

const GREEN: &str = "tlp:green";
const BOTH: &[&str] = &["EE", "LU"];

fn bridge(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let telemetry = [GREEN, r#"cresset:information="telemetry""#];
    at.releases(&telemetry, &["--to", "EE,LU"], &["LU"], Some("bridge-no-telemetry"))?;
    at.releases(&[GREEN], &[], BOTH, None)
}

fn contribution(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    at.releases(&["tlp:amber"], &["--group", GROUP.name], &[], Some("contributors-first"))?;
    at.releases(&["tlp:amber"], &["--group", GROUP.name, "--lane", "urgent"], &["LU"], None)
}

fn country_caveat(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let sector = r#"nis2:impact-sectors-impacted="public-administration""#;
    at.releases(&[GREEN, sector], &[], &["LU"], Some("administration-eu-law"))?;
    at.releases(&[GREEN], &[], BOTH, None)
}

fn embargo(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let purpose = r#"cresset:purpose="coordinated-disclosure""#;
    at.releases(&[GREEN, purpose], &[], &[], Some("disclosure-by-name"))?;
    at.releases(&[GREEN, purpose], &["--to", "EE"], &["EE"], None)?;
    at.releases(&[GREEN, purpose, r#"cresset:not-before="2020-01-01""#], &[], BOTH, None)?;
    at.releases(&[GREEN, purpose, r#"cresset:not-before="2200-01-01""#], &["--to", "EE"], &[], Some("embargo"))
}

fn exercise(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let tags = [GREEN, r#"exercise:cyber-europe="2026""#];
    at.releases(&tags, &["--group", GROUP.name], &["LU"], Some("exercise-players"))
}

fn feed_licence(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let tags = [GREEN, r#"cresset:licence="internal-use""#];
    at.releases(&tags, &["--to", "EE"], &[], Some("licence-hubs"))?;
    at.serves(&at.receive(&tags)?, [true, false, false])?;
    at.serves(&at.receive(&[GREEN])?, [true, true, true])
}

fn four_eyes(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    ensure!(at.needs_second_person(at.hub, &["tlp:red"], &["--to", "EE"])?, "TLP:RED left without a second person");
    ensure!(!at.needs_second_person(at.hub, &["tlp:amber"], &["--to", "EE"])?, "TLP:AMBER needs a second person");
    Ok(())
}

fn health_victims(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let health = r#"nis2:impact-sectors-impacted="health""#;
    let banking = r#"nis2:impact-sectors-impacted="banking""#;
    ensure!(at.needs_second_person(at.peer, &[GREEN, health], &[])?, "it left without a second person");
    ensure!(!at.needs_second_person(at.peer, &[GREEN, banking], &[])?, "another sector needs a second person");
    Ok(())
}

fn sector_constituents(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    at.serves(&at.receive(&["tlp:amber", r#"nis2:impact-sectors-impacted="energy""#])?, [true, true, false])
}

fn telemetry(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let tags = [GREEN, r#"cresset:information="telemetry""#];
    at.releases(&tags, &["--to", "EE"], &[], Some("telemetry-never-leaves"))
}

fn notifications(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let event = at.receive(&[GREEN, r#"cresset:information="victim-notification""#])?;
    // Without this asset, the constituent would not get the notification under any rule.
    at.hub.run_cli(&["account", "assets", "grid.example", "--domain", &event.value], &[0])?;
    at.serves(&event, [true, false, false])
}

/// The value reaches the block list, and not before another Member State has confirmed its leaf.
fn block_lists(at: &PolicyExamplesScenario<'_>) -> Result<()> {
    let event = at.receive(&[GREEN, "PAP:GREEN"])?;
    let is_confirmed = poll_until_some("the value to reach the block list", DEADLINE, || {
        let is_blocked = at.finds(&at.own, "text", &event)?;
        let shown = at.hub.fetch_object(&event.uuid)?.context("the event is gone")?;
        Ok(is_blocked.then_some(!shown.anchoring.confirmed_by.is_empty()))
    })?;
    ensure!(is_confirmed, "it is on the block list before any confirmation");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shipped_example_is_checked() {
        let shipped = std::fs::read_dir(cresset_test_support::repository_root().join("docs/guides/policies")).unwrap();
        let shipped: BTreeSet<String> =
            shipped.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        assert_eq!(shipped, EXAMPLES.iter().chain(&LAST_EXAMPLES).map(|(name, ..)| (*name).to_owned()).collect());
    }
}
