//! The parser process: PDF, Office files, archives, mail and XML are read by a copy of this program that has no keys, files or network.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use cresset_interop::extract::ExtractionError;
use cresset_interop::parser::{self, IsolatedParser};
use cresset_sandbox::{Job, Limits, SandboxError, SandboxOutput};
use moka::sync::Cache;
use sha2::{Digest, Sha256};

use crate::service::ignore_stop_signals;

/// The only argument of the parser process.
const ARGUMENT: &str = "--parser-process";

const MIB: u64 = 1 << 20;
/// The limits grow with the file, so that a small file cannot cost what a large report needs.
const SECONDS_MIN: u64 = 30;
const SECONDS_PER_MIB: u64 = 10;
const SECONDS_MAX: u64 = 300;
const MEMORY_BYTES_MIN: u64 = 512 * MIB;
const MEMORY_BYTES_PER_BYTE: u64 = 64;
const MEMORY_BYTES_MAX: u64 = 2_048 * MIB;
/// A file yields at most 64 MiB of text. The rest is for the structure around it.
const RESPONSE_BYTES_MAX: u64 = 96 * MIB;

const START_RETRIES: usize = 3;
const START_PAUSE: Duration = Duration::from_millis(500);

const FAILURES_KEPT_MAX: u64 = 1_024;
/// A file is tried again after this time, because it may have failed for lack of memory on the machine.
const FAILURE_LIFETIME: Duration = Duration::from_secs(600);

/// Does the work of the parser process, if this is one. Otherwise makes this process use one for each document.
pub(crate) fn serve_or_install() -> Option<ExitCode> {
    if std::env::args_os().skip(1).eq([ARGUMENT]) {
        // Otherwise a restart of the service would make a sound file count as one that crashes the parser.
        let is_served =
            ignore_stop_signals().and_then(|()| cresset_sandbox::serve(cresset_interop::run_parser_job)).is_ok();
        return Some(if is_served { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }

    let failures = Cache::builder().max_capacity(FAILURES_KEPT_MAX).time_to_live(FAILURE_LIFETIME).build();
    parser::install(Box::new(SandboxedParser { failures }));
    None
}

struct SandboxedParser {
    /// The digests of jobs that failed. One object's file is searched several times, and should cost its time limit once.
    failures: Cache<[u8; 32], ()>,
}

impl IsolatedParser for SandboxedParser {
    fn run(&self, request: &[u8], file: &[u8]) -> Result<Vec<u8>, ExtractionError> {
        let digest: [u8; 32] = Sha256::new_with_prefix(Sha256::digest(request)).chain_update(file).finalize().into();
        if self.failures.contains_key(&digest) {
            return Err(ExtractionError::ParserFailed);
        }

        // A start can fail for a moment, as when the machine has too many processes.
        let mut result = run_in_sandbox(request, file);
        for _ in 0..START_RETRIES {
            if !matches!(result, Err(SandboxError::Start(_))) {
                break;
            }
            std::thread::sleep(START_PAUSE);
            result = run_in_sandbox(request, file);
        }

        match result {
            Ok(output) => Ok(output.response),
            Err(error @ SandboxError::Start(_)) => {
                tracing::error!(%error, "cannot parse documents");
                Err(ExtractionError::ParserUnavailable)
            }
            Err(error @ SandboxError::Job(_)) => {
                tracing::warn!(%error, bytes = file.len(), "a document exceeds the parser's limits, or has crashed it");
                self.failures.insert(digest, ());
                Err(ExtractionError::ParserFailed)
            }
        }
    }

    fn list_missing_protections(&self) -> Result<Vec<String>, String> {
        let protections = run_in_sandbox(&[], &[]).map_err(|error| error.to_string())?.protections;

        let mut missing = Vec::new();
        if !protections.has_landlock {
            missing.push("Landlock".to_owned());
        }
        if !protections.has_seccomp {
            missing.push("seccomp".to_owned());
        }
        Ok(missing)
    }
}

fn run_in_sandbox(request: &[u8], file: &[u8]) -> Result<SandboxOutput, SandboxError> {
    // This is the running program, even after an upgrade has replaced its file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("cresset").arg(ARGUMENT);

    let bytes = file.len() as u64;
    let limits = Limits {
        processor_seconds: SECONDS_MAX.min(SECONDS_MIN + bytes * SECONDS_PER_MIB / MIB),
        memory_bytes: MEMORY_BYTES_MAX.min(MEMORY_BYTES_MIN + bytes * MEMORY_BYTES_PER_BYTE),
        response_bytes: RESPONSE_BYTES_MAX,
    };
    cresset_sandbox::run(command, Job { request, file, limits })
}
