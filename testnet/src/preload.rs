//! Small libraries that are preloaded into hubs, built with the system's C compiler.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cresset_protocol::sync::heartbeat::SLOT_S;

const SHIFTED_CLOCK: &str = include_str!("../shim/shifted_clock.c");
const DAY_SECONDS: i64 = 86_400;

/// Builds a library from its source, in a directory.
pub(crate) fn build(directory: &Path, name: &str, source: &str) -> Result<PathBuf> {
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
    /// Whether one-off commands use this clock too.
    pub(crate) is_for_all_programs: bool,
}

impl ShiftedClock {
    /// Creates a clock with no offset.
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        let library = build(directory, "shifted_clock", SHIFTED_CLOCK)?;
        let clock = Self { library, file: directory.join("clock"), is_for_all_programs: false };
        File::create_new(&clock.file)?;
        clock.set_ahead(0)?;
        Ok(clock)
    }

    /// A clock for all programs, set to the first minute of a ten-minute slot. Scenarios that roll disks back must not cross a slot
    /// boundary by chance, because the leaves written there would be lost.
    pub(crate) fn early_in_a_slot(directory: &Path) -> Result<Self> {
        const INTO_SLOT_S: i64 = 30;
        let clock = Self::create(directory)?.for_all_programs();
        let now = clock.now()?;
        clock.set_to(now - (now - INTO_SLOT_S) % SLOT_S.cast_signed())?;
        Ok(clock)
    }

    /// Ends the current slot, after which hubs back up their openings.
    pub(crate) fn skip_a_slot(&self) -> Result<()> {
        self.set_to(self.now()? + SLOT_S.cast_signed())
    }

    /// Applies the clock to commands too, so that keys and certificates carry the shifted time.
    pub(crate) fn for_all_programs(self) -> Self {
        Self { is_for_all_programs: true, ..self }
    }

    /// Sets the clock `days` ahead of real time.
    pub(crate) fn set_ahead(&self, days: i64) -> Result<()> {
        self.set_offset(days * DAY_SECONDS)
    }

    /// Sets it to a POSIX time, from which it runs on.
    pub(crate) fn set_to(&self, time: i64) -> Result<()> {
        self.set_offset(time - jiff::Timestamp::now().as_second())
    }

    /// The POSIX time that it shows.
    pub(crate) fn now(&self) -> Result<i64> {
        let mut offset = [0; 8];
        File::open(&self.file)?.read_exact_at(&mut offset, 0)?;
        Ok(jiff::Timestamp::now().as_second() + i64::from_ne_bytes(offset))
    }

    fn set_offset(&self, seconds: i64) -> Result<()> {
        let file = File::options().write(true).open(&self.file)?;
        Ok(file.write_all_at(&seconds.to_ne_bytes(), 0)?)
    }

    /// The environment variables that make a process use this clock.
    pub(crate) fn environment(&self) -> [(&'static str, OsString); 2] {
        [("LD_PRELOAD", self.library.clone().into()), ("SHIFTED_CLOCK", self.file.clone().into())]
    }
}
