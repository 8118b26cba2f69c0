//! Exporting bundles and replaying them with `cresset-audit`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cresset_sim::SeededRandom;
use serde_json::Value;

use crate::eventually::poll_until_some;
use crate::network::Network;
use crate::process::{Programs, capture_output};

/// Lowest exit code of `cresset-audit replay` that is a verdict and not a failure to run.
const VERDICT_MIN: i32 = 10;

/// Maximum number of findings quoted in an error.
const FINDINGS_SHOWN: usize = 5;

/// The result of `cresset-audit replay`.
#[derive(Clone, Debug)]
pub(crate) struct AuditRunResult {
    pub(crate) verdict: String,
    pub(crate) code: i32,
    report: Value,
}

/// Replays bundles. With `until`, requires one other Member State's confirmation up to that time, because a majority needs at least
/// three hubs.
pub(crate) fn run_audit_replay(
    programs: &Programs,
    bundles: &[PathBuf],
    consortium: &str,
    until: Option<u64>,
) -> Result<AuditRunResult> {
    match until {
        Some(until) => run_audit_replay_with_options(
            programs,
            bundles,
            consortium,
            &["--confirmed-by", "any", "--until", &until.to_string()],
        ),
        None => run_audit_replay_with_options(programs, bundles, consortium, &[]),
    }
}

/// Replays bundles with options that both verifiers know.
pub(crate) fn run_audit_replay_with_options(
    programs: &Programs,
    bundles: &[PathBuf],
    consortium: &str,
    options: &[&str],
) -> Result<AuditRunResult> {
    let mut arguments: Vec<OsString> = bundles.iter().map(Into::into).collect();
    arguments.extend(["--json", "--consortium", consortium].map(Into::into));
    arguments.extend(options.iter().map(Into::into));

    let mut command = programs.command("cresset-audit");
    let output = capture_output(command.arg("replay").args(&arguments)).context("cannot run cresset-audit")?;
    let code = output.status.code().unwrap_or(-1);
    if code != 0 && code < VERDICT_MIN {
        bail!("cresset-audit ended with {}\n{}", output.status, String::from_utf8_lossy(&output.stderr).trim_end());
    }

    let report: Value = serde_json::from_slice(&output.stdout).context("the audit report is not valid JSON")?;
    let verdict = report.get("verdict").and_then(Value::as_str).context("the audit report has no verdict")?.to_owned();
    check_python_verifier_agrees(&arguments, &report, code)?;
    Ok(AuditRunResult { verdict, code, report })
}

/// Writes the HTML report of a replay as [`run_audit_replay`] makes it.
pub(crate) fn write_report(
    programs: &Programs,
    bundles: &[PathBuf],
    consortium: &str,
    until: u64,
    file: &Path,
) -> Result<()> {
    let mut command = programs.command("cresset-audit");
    command.arg("replay").args(bundles).args(["--consortium", consortium, "--confirmed-by", "any"]);
    let output = capture_output(command.args(["--until", &until.to_string(), "--html"]).arg(file))?;
    if !file.exists() {
        bail!("cresset-audit wrote no report: {}", String::from_utf8_lossy(&output.stderr).trim_end());
    }
    Ok(())
}

/// Asks `cresset-audit` a question about bundles, and returns its table.
pub(crate) fn run_query(
    programs: &Programs,
    bundles: &[PathBuf],
    consortium: &str,
    question: &[&str],
) -> Result<String> {
    let mut command = programs.command("cresset-audit");
    let output = capture_output(command.args(question).args(bundles).args(["--consortium", consortium]))?;
    if output.status.code().is_none_or(|code| code != 0 && code < VERDICT_MIN) {
        bail!("cresset-audit ended with {}\n{}", output.status, String::from_utf8_lossy(&output.stderr).trim_end());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Verifies an exhibit, also with the Python verifier where the tests provide it. Returns what is proven, in words.
pub(crate) fn verify_exhibit(programs: &Programs, file: &Path, consortium: &str) -> Result<String> {
    let files = [file.to_owned()];
    let text = run_query(programs, &files, consortium, &["verify"])?;

    if let Some(mut python) = find_python_verifier() {
        let second = capture_output(python.args(["--exhibit", "--json", "--consortium", consortium]).arg(file))?;
        let second: Value = serde_json::from_slice(&second.stdout).context("the Python verifier printed no JSON")?;
        let first: Value = serde_json::from_str(&run_query(programs, &files, consortium, &["verify", "--json"])?)?;
        if first != second {
            bail!("cresset-audit proves {first}, but the Python verifier {second}");
        }
    }
    Ok(text)
}

/// Strips the trailing "Evidence" section from the output of `cresset-audit`.
pub(crate) fn strip_evidence(answer: &str) -> &str {
    answer.split_once("\nEvidence:").map_or(answer, |(answer, _)| answer)
}

/// Extracts `columns` from each row of JSON output, joined by spaces.
pub(crate) fn extract_rows(answer: &str, columns: &[&str]) -> Result<Vec<String>> {
    let answer: Value = serde_json::from_str(answer).context("the output of cresset-audit is not valid JSON")?;
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let row = |row: &Value| Vec::from_iter(columns.iter().map(|column| text(&row[column]))).join(" ");
    Ok(answer["rows"]
        .as_array()
        .with_context(|| format!("unexpected output of cresset-audit: {answer}"))?
        .iter()
        .map(row)
        .collect())
}

fn find_python_verifier() -> Option<Command> {
    let mut command = Command::new(std::env::var_os("CRESSET_VERIFIER_PYTHON").filter(|path| !path.is_empty())?);
    command.args(["-m", "cresset_verify"]);
    Some(command)
}

/// Where the tests provide the Python verifier, it must come to the same verdict, and show the same operations.
fn check_python_verifier_agrees(arguments: &[OsString], report: &Value, code: i32) -> Result<()> {
    let Some(mut python) = find_python_verifier() else { return Ok(()) };
    let second = capture_output(python.args(arguments))?;
    if second.status.code() != Some(code) {
        let printed = [second.stdout, second.stderr].concat();
        bail!(
            "cresset-audit says {}, but the Python verifier:\n{}",
            report["verdict"],
            String::from_utf8_lossy(&printed)
        );
    }

    // The verifiers stop at different places in an invalid log, and released ones report no operations.
    let second: Value = serde_json::from_slice(&second.stdout).context("the Python verifier printed no JSON")?;
    if let Some(operations) = report.get("operations")
        && report["verdict"] != "INVALID"
        && second["operations"] != *operations
    {
        bail!("cresset-audit shows {operations}, but the Python verifier {}", second["operations"]);
    }
    Ok(())
}

/// Runs the auditor's program on a test network again and again, until its verdict is WITNESSED: other hubs have
/// confirmed every log up to the time `until`. Each attempt exports every hub's bundle (its copy of the logs) into
/// `directory`. Returns the bundles' paths. `partner_roster` is another consortium's member list, for verifying
/// objects imported from there.
pub(crate) fn export_bundles_until_witnessed(
    programs: &Programs,
    network: &Network<'_>,
    directory: &Path,
    consortium: &str,
    until: u64,
    partner_roster: Option<&Path>,
) -> Result<Vec<PathBuf>> {
    const DEADLINE: Duration = Duration::from_secs(240);
    /// Exports are expensive, and heartbeats come once a minute.
    const PAUSE: Duration = Duration::from_secs(10);

    let bundles: Vec<PathBuf> = network.hubs().map(|hub| directory.join(hub.site.country.to_lowercase())).collect();

    // One other hub's confirmation is enough for the verifier.
    let until_option = format!("--until={until}");
    let partner_option = partner_roster.map(|file| format!("--partner-roster={}", file.display()));
    let mut options = vec!["--confirmed-by=any", until_option.as_str()];
    options.extend(partner_option.as_deref());

    // Confirmations come with the hubs' periodic heartbeats, so export and verify until they are in.
    poll_until_some("the verdict WITNESSED", DEADLINE, || {
        std::thread::sleep(PAUSE);
        export_fresh_bundles(network, directory, &bundles)?;

        let replay = run_audit_replay_with_options(programs, &bundles, consortium, &options)?;

        // An error does not end the polling. It is reported only if the deadline passes.
        if replay.code != 0 {
            bail!("the verdict is {}:{}", replay.verdict, replay.format_findings());
        }
        Ok(Some(()))
    })?;
    Ok(bundles)
}

/// Empties `directory`, and exports each hub's bundle to its path in `bundles`.
fn export_fresh_bundles(network: &Network<'_>, directory: &Path, bundles: &[PathBuf]) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    std::fs::create_dir(directory)?;
    for (hub, bundle) in network.hubs().zip(bundles) {
        hub.export_bundle(bundle)?;
    }
    Ok(())
}

impl AuditRunResult {
    pub(crate) fn report_contains(&self, text: &str) -> bool {
        self.report.to_string().contains(text)
    }

    /// A part of the report; null if it is absent.
    pub(crate) fn section(&self, name: &str) -> &Value {
        &self.report[name]
    }

    /// The first findings, one per line.
    pub(crate) fn format_findings(&self) -> String {
        let findings = self.report.get("findings").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        findings.iter().take(FINDINGS_SHOWN).map(|finding| format!("\n  {finding}")).collect()
    }
}

/// A bit that was flipped, and what it was before.
#[derive(Clone, Debug)]
pub(crate) struct FlippedBit {
    /// The file, relative to the bundle.
    pub(crate) name: String,
    pub(crate) position: usize,
    /// The file's length in bytes.
    pub(crate) len: usize,
    path: PathBuf,
    before: Vec<u8>,
}

/// Flips one bit at a seeded place of a bundle.
pub(crate) fn flip_random_bit(bundle: &Path, random: &mut SeededRandom) -> Result<FlippedBit> {
    let files: Vec<PathBuf> = list_files_recursively(bundle)?.into_iter().filter(|path| file_size(path) > 0).collect();
    if files.is_empty() {
        bail!("bundle `{}` is empty", bundle.display());
    }
    let path = files[random.next_below(files.len() as u64) as usize].clone();
    let before = std::fs::read(&path)?;
    let position = random.next_below(before.len() as u64) as usize;
    let mut bytes = before.clone();
    bytes[position] ^= 1 << random.next_below(8);
    std::fs::write(&path, &bytes)?;
    let name = path.strip_prefix(bundle).unwrap_or(&path).display().to_string();
    Ok(FlippedBit { name, position, len: before.len(), path, before })
}

impl FlippedBit {
    pub(crate) fn undo(&self) -> Result<()> {
        std::fs::write(&self.path, &self.before).context("cannot restore the bundle")
    }
}

/// Collects the checkpoint roots in the bundles by origin and size. More than one root indicates a fork.
pub(crate) fn collect_checkpoint_roots(bundles: &[PathBuf]) -> Result<BTreeMap<(String, u64), Vec<String>>> {
    let mut roots: BTreeMap<(String, u64), Vec<String>> = BTreeMap::new();
    for bundle in bundles {
        for path in list_files_recursively(bundle)?.iter().filter(|path| is_checkpoint_file(path)) {
            let (origin_and_size, root) = read_checkpoint(path)?;
            let known = roots.entry(origin_and_size).or_default();
            if !known.contains(&root) {
                known.push(root);
            }
        }
    }
    Ok(roots)
}

/// Reads a checkpoint file. Returns its origin and size, and the root that it states for them.
fn read_checkpoint(path: &Path) -> Result<((String, u64), String)> {
    let note = std::fs::read_to_string(path).with_context(|| format!("cannot read checkpoint `{}`", path.display()))?;
    let mut lines = note.lines();
    let origin = lines.next();
    let size = lines.next().and_then(|size| size.parse().ok());
    let (Some(origin), Some(size), Some(root)) = (origin, size, lines.next()) else {
        bail!("invalid checkpoint `{}`", path.display());
    };
    Ok(((origin.to_owned(), size), root.to_owned()))
}

fn is_checkpoint_file(path: &Path) -> bool {
    let parent = path.parent().and_then(Path::file_name);
    path.file_name().is_some_and(|name| name == "checkpoint") || parent.is_some_and(|name| name == "checkpoints")
}

/// Every file below a directory, sorted.
pub(crate) fn list_files_recursively(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut folders = vec![directory.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = std::fs::read_dir(&folder).with_context(|| format!("cannot read `{}`", folder.display()))?;
        for entry in entries {
            let path = entry?.path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    files.sort();
    Ok(files)
}

fn file_size(path: &Path) -> u64 {
    path.metadata().map_or(0, |metadata| metadata.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bundle(root: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("logs/x/checkpoints");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("000000000000002"), format!("a.example/prov/1\n2\n{root}\n\n- x\n")).unwrap();
        directory
    }

    #[test]
    fn two_roots_for_one_size_are_seen_across_bundles() {
        let one = bundle("AAAA");
        let two = bundle("BBBB");
        let paths = [one.path().to_owned(), one.path().to_owned()];
        assert!(collect_checkpoint_roots(&paths).unwrap().values().all(|roots| roots.len() == 1));
        let paths = [one.path().to_owned(), two.path().to_owned()];
        assert_eq!(collect_checkpoint_roots(&paths).unwrap()[&("a.example/prov/1".to_owned(), 2)].len(), 2);
    }

    #[test]
    fn a_flip_changes_one_bit_and_can_be_undone() {
        let bundle = bundle("AAAA");
        let file = bundle.path().join("logs/x/checkpoints/000000000000002");
        let before = std::fs::read(&file).unwrap();
        let flip = flip_random_bit(bundle.path(), &mut SeededRandom::new(7)).unwrap();
        let after = std::fs::read(&file).unwrap();
        let bits: u32 = before.iter().zip(&after).map(|(a, b)| (a ^ b).count_ones()).sum();
        assert_eq!((bits, after.len()), (1, before.len()));
        flip.undo().unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), before);
    }
}
