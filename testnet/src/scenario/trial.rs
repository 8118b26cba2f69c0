//! `cresset trial` beside a real publish, at a mock MISP server, and when it is cut short.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use crate::eventually::poll_until_some;
use crate::misp::MockMispServers;
use crate::network::Network;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{fixture, founding};

const FAILURE: i32 = 1;
/// More events than one page of a pull has.
const EACH: usize = 7;
const POLICY: &str = r#"
share = [{ id = "near", source = ["misp:national"], up_to = "amber", to = ["LU"] }]
limit = [{ id = "energy", sector = ["energy"], second_person = true }]
"#;

pub(crate) fn run_trial_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, 2, 3)?;
    let story = StepReporter::new();
    let user = User { programs: &programs, home: directory };
    user.write_files()?;

    story.run_step("A folder's totals are those of a real publish", || test_folder(&user, &topology))?;
    story.run_step("MISP is only read, and its events count as the connector's", || test_misp(&user))?;
    story.run_step("Nothing remains after a failure, Ctrl-C or SIGKILL", || test_endings(&user))
}

fn test_folder(user: &User<'_>, topology: &Topology) -> Result<()> {
    let totals = user.run_once(&["events"])?;
    let expected = json!({ "shared": EACH, "waiting": 2 * EACH, "kept": 2 * EACH, "unchanged": 0, "refused": 1 });
    ensure!(totals == expected, "{totals}");

    let page = fs::read_to_string(user.home.join("cresset-trial/report.html"))?;
    for part in
        ["<title>TLP:RED", "second-person:energy", "amber-not-addressed", "with --to LU", "bad.json", "&#60;i&#62;"]
    {
        ensure!(page.contains(part), "the page lacks `{part}`");
    }

    founding::found_consortium(&StepReporter::silent(), user.programs, topology, None)?;
    let network = Network::start_connected(user.programs, topology)?;
    let run = |arguments: &[&str], code| {
        run_expecting_exit_codes(network.hub(0).command(arguments).current_dir(user.home), &[code])
    };
    run(&["policy", "adopt", "sharing.toml", "--reason", "test"], 0)?;
    let printed = String::from_utf8(run(&["publish", "events"], FAILURE)?.stdout)?;
    let [shared, waiting, kept, refused] = ["shared", "waiting", "kept", "refused"].map(|outcome| &totals[outcome]);
    let line = format!(": {shared} shared, {waiting} waiting, {kept} kept, {refused} refused");
    ensure!(printed.contains(&line), "the trial says{line}, and the hub:\n{printed}");
    Ok(())
}

fn test_misp(user: &User<'_>) -> Result<()> {
    let servers = MockMispServers::start(user.home, &["at".to_owned()])?;
    let misp = &servers.all[0];
    build_events().into_iter().try_for_each(|event| misp.publish(event))?;
    let before = misp.events();

    // The standing rule for the connector shares TLP:AMBER, which stays if it comes from a folder.
    let totals = user.run_once(&["--misp", &misp.url, "--key-file", "misp-at.key", "--ca", "misp-at.pem"])?;
    let expected = json!({ "shared": 2 * EACH, "waiting": 2 * EACH, "kept": EACH, "unchanged": 0, "refused": 0 });
    ensure!(totals == expected, "{totals}");

    let calls = Vec::from_iter(misp.call_counts().into_keys().map(|(_, call)| call));
    ensure!(calls == ["/events/index 200", "/events/view 200", "/organisations/index 200"], "{calls:?}");
    ensure!(misp.events() == before, "the server's events have changed");
    Ok(())
}

fn test_endings(user: &User<'_>) -> Result<()> {
    // The first is refused before the hubs start, and the second by our hub.
    for (to, cause) in [("FR", "add it to --partners"), ("hub.example", "hub.example")] {
        let output = run_expecting_exit_codes(&mut user.trial(&["events", "--to", to]), &[FAILURE])?;
        ensure!(String::from_utf8(output.stderr)?.contains(cause), "the error for {to} lacks `{cause}`");
        user.check_nothing_remains()?;
    }

    for signal in [Signal::INT, Signal::KILL] {
        let mut trial = user.trial(&["events"]).stdout(Stdio::piped()).process_group(0).spawn()?;
        let mut lines = BufReader::new(trial.stdout.take().context("no output")?).lines().map_while(Result::ok);
        let has_console = lines.any(|line| line.starts_with("Console: http://127.0.0.1:"));
        let has_hubs = user.check_nothing_remains().is_err();

        kill_process_group(Pid::from_child(&trial), signal)?;
        let status = trial.wait()?;
        ensure!(has_console && has_hubs, "the trial has not left its hubs running");
        if signal == Signal::INT {
            ensure!(status.success(), "the trial ended with {status}");
            user.check_nothing_remains()?;
        }
    }
    poll_until_some("the hubs to go", Duration::from_secs(60), || user.check_nothing_remains().map(Some))
}

struct User<'a> {
    programs: &'a Programs,
    home: &'a Path,
}

impl User<'_> {
    fn write_files(&self) -> Result<()> {
        fs::create_dir(self.home.join("tmp"))?;
        fs::create_dir(self.home.join("events"))?;
        fs::write(self.home.join("sharing.toml"), POLICY)?;
        fs::write(self.home.join("events/bad.json"), "{")?;
        for (number, event) in build_events().iter().enumerate() {
            fs::write(self.home.join(format!("events/{number}.json")), event.to_string())?;
        }
        Ok(())
    }

    fn trial(&self, arguments: &[&str]) -> Command {
        let mut command = self.programs.command("cresset");
        command.args(["trial", "--country", "AT", "--partners", "LU", "--policy", "sharing.toml"]).args(arguments);
        command.current_dir(self.home).env("TMPDIR", self.home.join("tmp"));
        command
    }

    /// Returns the totals.
    fn run_once(&self, arguments: &[&str]) -> Result<Value> {
        let output = run_expecting_exit_codes(self.trial(arguments).args(["--once", "--json"]), &[0])?;
        self.check_nothing_remains()?;
        Ok(serde_json::from_slice::<Value>(&output.stdout)?["totals"].take())
    }

    fn check_nothing_remains(&self) -> Result<()> {
        let temporary = self.home.join("tmp");
        ensure!(fs::read_dir(&temporary)?.next().is_none(), "files remain in {}", temporary.display());

        // A hub's command line names its configuration.
        let mut commands =
            fs::read_dir("/proc")?.filter_map(|it| fs::read_to_string(it.ok()?.path().join("cmdline")).ok());
        let hub = commands.find(|command| command.contains(&*temporary.to_string_lossy()));
        ensure!(hub.is_none(), "a hub still runs: {hub:?}");
        Ok(())
    }
}

fn build_events() -> Vec<Value> {
    let energy = r#"nis2:impact-sectors-impacted="energy""#;
    let kinds: [&[&str]; 5] = [&["tlp:green"], &["tlp:amber"], &["tlp:red"], &["tlp:green", energy], &[]];
    let events = kinds.iter().cycle().take(kinds.len() * EACH).enumerate().map(|(number, tags)| {
        let (_, mut event) = fixture::small(&format!("<i>{number}"));
        event["Event"]["Tag"] = tags.iter().map(|name| json!({ "name": name })).collect();
        event
    });
    events.collect()
}
