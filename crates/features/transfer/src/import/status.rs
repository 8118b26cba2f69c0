//! Status of incoming transfers. It contains no object content.

use cresset_gateway::TargetStatus;
use cresset_hub::text::format_utc_time;
use cresset_protocol::diagnostic::Problem;
use serde::{Deserialize, Serialize};

/// The status of one incoming transfer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ImportStatus {
    /// The partner's name, the number of files in the directory, and the most severe problem.
    pub target: TargetStatus,
    /// The directory in which the partner's files arrive.
    pub directory: String,
    /// The highest file number of the most recent sender.
    pub last_file: Option<u64>,
    /// When a file was last imported, in POSIX seconds.
    pub last_imported: Option<u64>,
    /// Whether no file has been imported within `warn_after`.
    pub silent: bool,
    pub totals: ImportTotals,
    /// The files that are missing, for each hub that has sent some.
    pub missing: Vec<MissingFiles>,
    /// The first few files that await a retry.
    pub waiting: Vec<RejectedFile>,
    /// The rejected files that are still in the directory, oldest first.
    pub set_aside: Vec<RejectedFile>,
    /// The newest objects that were not imported.
    pub skipped: Vec<SkippedObject>,
    /// The most recent log forks. The import is stopped until an operator resumes it after the last one.
    pub forks: Vec<PartnerLogFork>,
    /// The reason if the most recent sender's own consortium has suspended or removed it. Its objects are then not imported.
    pub paused: Option<String>,
}

/// Counts since the first file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportTotals {
    /// Files, excluding duplicates.
    pub files: u64,
    /// Versions of objects.
    pub objects: u64,
    /// Withdrawals that removed an imported object.
    pub withdrawals: u64,
    /// Objects that were not imported.
    pub skipped: u64,
}

/// Files of one sender that have not been imported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MissingFiles {
    /// The sender's domain.
    pub sender: String,
    /// The number of missing files.
    pub files: u64,
    /// The inclusive ranges of missing file numbers.
    pub gaps: Vec<(u64, u64)>,
    /// The command with which the sender's operator resends them.
    pub resend: String,
}

/// A file that was not imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedFile {
    /// The file name.
    pub file: String,
    /// When it was set aside, in POSIX seconds.
    pub time: Option<u64>,
    /// Why the file was not imported.
    pub cause: String,
    /// How to fix the problem.
    pub hint: Option<String>,
}

impl RejectedFile {
    fn to_problem(&self, verb: &str) -> Problem {
        Problem { message: format!("`{}` {verb}: {}", self.file, self.cause), hint: self.hint.clone() }
    }
}

/// An object in a valid file that was not imported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SkippedObject {
    pub uuid: String,
    /// The number of its file.
    pub file: u64,
    /// Why the object was skipped.
    pub cause: String,
}

impl SkippedObject {
    /// The cause, and what to do about it.
    pub fn cause_and_hint(&self) -> (&str, Option<&str>) {
        split_hint(&self.cause)
    }
}

pub(super) fn split_hint(text: &str) -> (&str, Option<&str>) {
    text.rsplit_once("\nhint: ").map_or((text, None), |(message, hint)| (message, Some(hint)))
}

/// A log of the partner that has signed two histories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartnerLogFork {
    /// The log's name.
    pub origin: String,
    /// The log's id.
    pub log: String,
    /// The size of the checkpoint that an earlier file had.
    pub size: u64,
    /// The root of that checkpoint.
    pub root: String,
    /// The file with the other history, which stays in the directory.
    pub file: String,
    /// When it was found, in POSIX seconds.
    pub time: u64,
    /// Set once an operator has resumed the import.
    pub resumed: Option<ResumeDecision>,
}

/// An operator's decision to resume an import after a fork.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResumeDecision {
    /// The Unix user.
    pub user: u32,
    /// When, in POSIX seconds.
    pub time: u64,
    /// The reason given by the operator.
    pub reason: String,
}

/// The kinds of problem that an incoming transfer can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportProblemKind {
    /// A log fork has stopped the import.
    Fork,
    /// The import cannot run, or a file is blocked.
    Failing,
    /// A file was rejected.
    SetAside,
    /// There is a gap in the file numbers.
    Missing,
    /// No file has arrived for too long.
    Silent,
}

impl ImportProblemKind {
    /// All kinds with their metric labels, most severe first.
    pub const ALL: [(Self, &'static str); 5] = [
        (Self::Fork, "fork"),
        (Self::Failing, "failing"),
        (Self::SetAside, "set-aside"),
        (Self::Missing, "missing"),
        (Self::Silent, "silent"),
    ];
}

impl ImportStatus {
    /// The fork that has stopped the import.
    fn unresolved_fork(&self) -> Option<&PartnerLogFork> {
        self.forks.last().filter(|fork| fork.resumed.is_none())
    }

    /// How many files are missing.
    pub fn missing_file_count(&self) -> u64 {
        self.missing.iter().fold(0, |sum, missing| sum.saturating_add(missing.files))
    }

    /// Whether the transfer has this kind of problem.
    pub fn has_problem(&self, kind: ImportProblemKind) -> bool {
        match kind {
            ImportProblemKind::Fork => self.unresolved_fork().is_some(),
            ImportProblemKind::Failing => {
                self.unresolved_fork().is_none() && (self.target.failing_since.is_some() || !self.waiting.is_empty())
            }
            ImportProblemKind::SetAside => !self.set_aside.is_empty(),
            ImportProblemKind::Missing => !self.missing.is_empty(),
            ImportProblemKind::Silent => self.silent,
        }
    }

    /// The most severe problem that does not stop the import. Silence outranks rejected and missing files, which may be days old.
    pub(super) fn most_severe_warning(&self) -> Option<Problem> {
        if let Some(file) = self.waiting.first() {
            return Some(file.to_problem("waits"));
        }
        if let Some(reason) = &self.paused {
            return Some(Problem::hinted(reason, "its objects are not imported; ask the partner's officers"));
        }

        if self.silent {
            let since = match self.last_imported {
                Some(imported_at) => format!("since {}", format_utc_time(imported_at)),
                None => "yet".to_owned(),
            };
            let hint = "check the program that moves the files, and `cresset transfer status` at the sender";
            return Some(Problem::hinted(format!("no file has arrived {since}"), hint));
        }

        if let Some(file) = self.set_aside.last() {
            return Some(file.to_problem("was set aside"));
        }

        let missing = self.missing.first()?;
        let hint = format!("ask the operator of {} to run `{}`", missing.sender, missing.resend);
        let files = if missing.files == 1 { "1 file is".to_owned() } else { format!("{} files are", missing.files) };
        Some(Problem::hinted(format!("{files} missing"), hint))
    }
}
