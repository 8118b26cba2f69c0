//! Small libraries that are preloaded into hubs, built with the system's C compiler.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_protocol::sync::heartbeat::SLOT_S;

const SHIFTED_CLOCK: &str = include_str!("../shim/shifted_clock.c");
const SKIPPING_CLOCK: &str = include_str!("../shim/skipping_clock.c");
/// Positions in the clock's file: the seconds that are added to the wall clock, and the nanoseconds that all clocks have skipped.
const OFFSET_AT: u64 = 0;
const SKIPPED_AT: u64 = 8;
const CLOCK_FILE_BYTES: u64 = 16;
const DAY_SECONDS: i64 = cresset_protocol::ids::SECONDS_PER_DAY as i64;

pub(crate) fn build_library(directory: &Path, name: &str, source: &str) -> Result<PathBuf> {
    let file = directory.join(format!("{name}.c"));
    let library = directory.join(format!("{name}.so"));
    std::fs::write(&file, source)?;
    let mut command = Command::new("cc");
    command.args(["-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(&file);
    let output = command.output().with_context(|| format!("cannot build `{name}`\nhint: a C compiler is needed"))?;
    ensure!(output.status.success(), "cannot build `{name}`: {}", String::from_utf8_lossy(&output.stderr));
    Ok(library)
}

/// A fake wall clock, shared by the daemons and set by the scenario.
#[derive(Clone, Debug)]
pub(crate) struct ShiftedClock {
    library: PathBuf,
    file: PathBuf,
    /// Holds the seconds by which one machine differs from the others.
    error_file: Option<PathBuf>,
    /// Whether one-off commands use this clock too.
    pub(crate) is_for_all_programs: bool,
}

impl ShiftedClock {
    /// Creates a clock with no offset.
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        Self::create_with_library(directory, build_library(directory, "shifted_clock", SHIFTED_CLOCK)?)
    }

    /// A clock for all programs that can also [skip](Self::advance_wall_and_monotonic) time.
    pub(crate) fn create_skippable(directory: &Path) -> Result<Self> {
        Ok(Self::create_with_library(directory, build_library(directory, "skipping_clock", SKIPPING_CLOCK)?)?
            .enable_for_all_programs())
    }

    fn create_with_library(directory: &Path, library: PathBuf) -> Result<Self> {
        let file = directory.join("clock");
        File::create_new(&file)?.set_len(CLOCK_FILE_BYTES)?;
        Ok(Self { library, file, error_file: None, is_for_all_programs: false })
    }

    /// A clock for all programs, set to the first minute of a ten-minute slot. Scenarios that roll disks back must not cross a slot
    /// boundary by chance, because the leaves written there would be lost.
    pub(crate) fn create_early_in_slot(directory: &Path) -> Result<Self> {
        const INTO_SLOT_S: i64 = 30;
        let clock = Self::create(directory)?.enable_for_all_programs();
        let now = clock.now()?;
        clock.set_to(now - (now - INTO_SLOT_S) % SLOT_S.cast_signed())?;
        Ok(clock)
    }

    /// Ends the current slot, after which hubs back up their openings.
    pub(crate) fn advance_one_log_time_slot(&self) -> Result<()> {
        self.set_to(self.now()? + SLOT_S.cast_signed())
    }

    /// Applies the clock to commands too, so that keys and certificates carry the shifted time.
    pub(crate) fn enable_for_all_programs(self) -> Self {
        Self { is_for_all_programs: true, ..self }
    }

    /// The same skippable clock for the machine in `directory`, where it can [go wrong](Self::set_error_days).
    pub(crate) fn create_for_machine(&self, directory: &Path) -> Result<Self> {
        let error_file = directory.join("clock-error");
        std::fs::write(&error_file, 0_i64.to_ne_bytes())?;
        Ok(Self { error_file: Some(error_file), ..self.clone() })
    }

    /// Sets this machine's wall clock `days` ahead of the other machines.
    pub(crate) fn set_error_days(&self, days: i64) -> Result<()> {
        let path = self.error_file.as_ref().context("all machines share this clock")?;
        let file = File::options().write(true).open(path)?;
        Ok(file.write_all_at(&(days * DAY_SECONDS).to_ne_bytes(), 0)?)
    }

    /// Sets the clock `days` ahead of real time.
    pub(crate) fn set_offset_days(&self, days: i64) -> Result<()> {
        self.write_clock_field(OFFSET_AT, days * DAY_SECONDS)
    }

    /// Sets it to a POSIX time, from which it runs on.
    pub(crate) fn set_to(&self, time: i64) -> Result<()> {
        self.write_clock_field(OFFSET_AT, time - self.now_without_offset()?)
    }

    /// The POSIX time that it shows.
    pub(crate) fn now(&self) -> Result<i64> {
        Ok(self.now_without_offset()? + self.read_clock_field(OFFSET_AT)?)
    }

    /// Advances the wall clock and the monotonic clock. A program's timers notice it when the program gets SIGURG.
    pub(crate) fn advance_wall_and_monotonic(&self, time: Duration) -> Result<()> {
        self.write_clock_field(SKIPPED_AT, self.read_clock_field(SKIPPED_AT)? + i64::try_from(time.as_nanos())?)
    }

    fn now_without_offset(&self) -> Result<i64> {
        Ok((jiff::Timestamp::now() + jiff::SignedDuration::from_nanos(self.read_clock_field(SKIPPED_AT)?)).as_second())
    }

    fn read_clock_field(&self, position: u64) -> Result<i64> {
        let mut bytes = [0; 8];
        File::open(&self.file)?.read_exact_at(&mut bytes, position)?;
        Ok(i64::from_ne_bytes(bytes))
    }

    fn write_clock_field(&self, position: u64, value: i64) -> Result<()> {
        let file = File::options().write(true).open(&self.file)?;
        Ok(file.write_all_at(&value.to_ne_bytes(), position)?)
    }

    /// The environment variables that make a process use this clock.
    pub(crate) fn environment(&self) -> [(&'static str, OsString); 3] {
        [
            ("LD_PRELOAD", self.library.clone().into()),
            ("SHIFTED_CLOCK", self.file.clone().into()),
            ("SHIFTED_CLOCK_ERROR", self.error_file.clone().unwrap_or_default().into()),
        ]
    }
}
