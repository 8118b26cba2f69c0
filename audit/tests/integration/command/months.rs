//! A fixture with several months of traffic between four hubs, as archives on disk.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use assert_cmd::Command;
use cresset_audit::source::InMemoryBundle;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::{Marking, Tlp};
use serde_json::Value;

use crate::support::traffic::{SharedTestObject, TrafficFixture};
use crate::support::{COUNTRIES, write_archive};

pub(crate) const AT: usize = 0;
pub(crate) const LU: usize = 1;
pub(crate) const EE: usize = 2;
pub(crate) const FI: usize = 3;
/// Text that is a formula to a spreadsheet and markup to a browser.
pub(crate) const GROUND: &str = "=court order <script>7/27</script>";

/// Four hubs, and a directory for their archives.
pub(crate) struct Archives {
    pub(crate) traffic: TrafficFixture,
    directory: tempfile::TempDir,
}

pub(crate) struct ArchivesFixture {
    archives: Archives,
    /// From AT in February: GREEN for all.
    pub(crate) february: SharedTestObject,
    /// From AT in March: GREEN for all, AMBER and RED for LU. Withdrawn in April: LU destroys it, EE keeps it, FI says nothing.
    pub(crate) march: SharedTestObject,
    /// From AT in March: AMBER for FI.
    pub(crate) for_finland: SharedTestObject,
}

impl Deref for ArchivesFixture {
    type Target = Archives;

    fn deref(&self) -> &Archives {
        &self.archives
    }
}

impl DerefMut for ArchivesFixture {
    fn deref_mut(&mut self) -> &mut Archives {
        &mut self.archives
    }
}

pub(crate) struct Run {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

pub(crate) fn time(text: &str) -> u64 {
    cresset_cli::period::parse_start(text).unwrap().0
}

impl ArchivesFixture {
    pub(crate) fn pass() -> Self {
        let [green, amber, red] = [Tlp::Green, Tlp::Amber, Tlp::Red].map(Marking::new);
        let mut traffic = TrafficFixture::begin();
        traffic.set_clocks(time("2027-02-28T23:59:59Z"));
        let february = traffic.share(AT, std::slice::from_ref(&green), &[]);
        traffic.heartbeat();
        traffic.set_clocks(time("2027-03-31T23:59:00Z"));
        let march = traffic.share(AT, &[green.clone(), amber.clone(), red], &[LU as u8]);
        let for_finland = traffic.share(AT, &[amber], &[FI as u8]);
        traffic.share(EE, std::slice::from_ref(&green), &[]);
        traffic.heartbeat();
        traffic.set_clocks(time("2027-04-01"));
        traffic.share(AT, &[green], &[]);
        traffic.withdraw(&march, WithdrawReason::PersonalData, "names a victim");
        traffic.stop_serving(&march, LU, 1);
        traffic.stop_serving(&march, EE, 2);
        traffic.set_clocks(time("2027-04-04"));
        traffic.destroy_own(&march);
        traffic.destroy(&march, LU, None);
        traffic.destroy(&march, EE, Some(GROUND));

        let mut archives = Archives::of(traffic);
        archives.export_all();
        Self { archives, february, march, for_finland }
    }
}

impl Archives {
    pub(crate) fn of(traffic: TrafficFixture) -> Self {
        Self { traffic, directory: tempfile::tempdir().unwrap() }
    }

    /// Lets the hubs confirm each other, and writes their four archives.
    pub(crate) fn export_all(&mut self) {
        self.traffic.heartbeat();
        (0..4).for_each(|hub| self.write(&COUNTRIES[hub].to_lowercase(), &self.traffic.export(hub)));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, bundle: &InMemoryBundle) {
        write_archive(bundle, &self.path(&format!("{name}.tar")));
    }

    /// Runs a command line with the consortium id. `ALL` stands for the four archives.
    pub(crate) fn run(&self, line: &str) -> Run {
        self.run_with(line, &[])
    }

    /// Like `run`, with further arguments that may contain spaces.
    pub(crate) fn run_with(&self, line: &str, arguments: &[&str]) -> Run {
        let line = line.replace("ALL", "at.tar lu.tar ee.tar fi.tar");
        let line = format!("{line} --consortium {}", self.traffic.story.consortium.id);
        let mut command = Command::cargo_bin("cresset-audit").unwrap();
        let run = Run::of(command.current_dir(self.directory.path()).args(line.split(' ')).args(arguments));
        if let Some(arguments) = line.strip_prefix("replay ") {
            crate::support::second::compare_command(self.directory.path(), arguments, run.code);
        }
        run
    }
}

impl Run {
    pub(crate) fn of(command: &mut Command) -> Self {
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }

    /// Asserts the exit code, and that the output has each of these texts.
    #[track_caller]
    pub(crate) fn expect(self, code: i32, texts: &[&str]) -> Self {
        let output = format!("{}{}", self.stdout, self.stderr);
        let missing: Vec<_> = texts.iter().filter(|text| !output.contains(**text)).collect();
        assert!(self.code == code && missing.is_empty(), "exit {}, without {missing:?}:\n{output}", self.code);
        self
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap()
    }

    /// These columns of every row of a JSON answer, joined by spaces.
    pub(crate) fn rows(&self, columns: &[&str]) -> Vec<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let row = |row: &Value| columns.iter().map(|column| text(&row[column])).collect::<Vec<_>>().join(" ");
        self.json()["rows"].as_array().unwrap().iter().map(row).collect()
    }
}
