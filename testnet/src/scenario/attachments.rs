//! A large attachment survives crashes of both hubs, works with curl and tus, and is unreadable after withdrawal.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::attachment::{BUSY, CANARY, MIB, SparseTestFile, find_listed_attachment, wait_for_manifest};
use crate::eventually::poll_until_some;
use crate::hub::NOT_FOUND;
use crate::leaks::find_files_containing_text;
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::{Programs, run_expecting_exit_codes as run_program};
use crate::skip::report_skip_or_fail;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::withdrawal::{destroy_copy_once_withdrawn, withdraw};
use crate::{audit, disk, figures, founding};

const ORIGIN: usize = 0;
const OUTSIDER: usize = 1;
const RECEIVER: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// The origin is throttled so that a transfer lasts this long and can be interrupted.
const TRANSFER_S: u64 = 8;
const REPEATED_BYTES_MAX: u64 = 16 * MIB;
const DEADLINE: Duration = Duration::from_secs(600);
const SERVED: &str = "cresset_attachments_served_bytes_total";
const FETCHED: &str = "cresset_attachments_fetched_bytes_total";
/// Names a Python with tuspy.
const TUSPY: &str = "CRESSET_TUSPY";
const TUS_CLIENT: &str = include_str!("../../clients/tus_uploads.py");

/// Sends an attachment of `mib` MiB between two hubs through crashes, then withdraws it. Needs three times `mib` of
/// disk space.
pub(crate) fn run_attachment_scenario(directory: &Path, mib: u64) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;

    throttle_transfers(&topology, mib)?;
    let mut network = Network::start_connected(&programs, &topology)?;

    let recording = SparseTestFile::create(directory.join("recording.h5"), mib)?;
    let id = story.run_step(&format!("Austria adds a recording of {mib} MiB for Estonia"), || {
        publish_recording_and_check_manifest(&mut network, &recording)
    })?;

    let mut scenario = AttachmentScenario { story: &story, network, directory, consortium, recording, id };
    run_fetch_and_withdrawal_steps(&story, &programs, &mut scenario)?;
    scenario.network.stop_all()
}

/// Slows the hubs down, so that a transfer of `mib` MiB lasts long enough to be interrupted.
fn throttle_transfers(topology: &Topology, mib: u64) -> Result<()> {
    let settings = format!("[attachments]\nfree_bytes_min = \"256MiB\"\nbytes_per_s = {}", mib * MIB / TRANSFER_S);
    topology.hubs.iter().try_for_each(|site| site.append_config(&settings))
}

/// Publishes the recording, checks that the receiver gets only its manifest, and returns its id.
fn publish_recording_and_check_manifest(network: &mut Network<'_>, recording: &SparseTestFile) -> Result<String> {
    let id = recording.publish(network.hub(ORIGIN), &network.hub(RECEIVER).site.country)?;
    let manifest = wait_for_manifest(network, RECEIVER, &id)?;
    ensure!(manifest["state"] == "absent" && manifest["size"] == recording.bytes, "unexpected: {manifest}");
    Ok(id)
}

/// Follows the published recording from its first fetch to its withdrawal.
fn run_fetch_and_withdrawal_steps(
    story: &StepReporter,
    programs: &Programs,
    scenario: &mut AttachmentScenario<'_>,
) -> Result<()> {
    story.run_step("Austria is killed while Estonia fetches it", || scenario.test_transfer_survives_kill(ORIGIN))?;
    story.run_step("Estonia saves it, beginning with a part from an earlier attempt", || {
        scenario.test_resumed_save_and_drop()
    })?;
    story.run_step("Estonia is killed while it fetches it again", || scenario.test_transfer_survives_kill(RECEIVER))?;
    story.run_step("curl resumes a download", || scenario.test_curl_resumes_download())?;

    story.run_step("Luxembourg gets nothing, and no hub keeps plaintext", || {
        scenario.check_attachment_has_not_leaked()
    })?;
    story.run_step("The auditor sees the fetch", || scenario.test_audit_shows_fetch(programs))?;
    story.run_step("Both make a backup, and Austria withdraws it", || scenario.test_withdrawal_deletes_content())?;
    story.run_step("A tus client resumes an upload after Austria is killed", || scenario.test_tus_resumes_upload())?;
    story.run_step("Austria's earlier backup does not bring the recording back", || {
        scenario.test_restore_keeps_withdrawal()
    })
}

struct AttachmentScenario<'a> {
    story: &'a StepReporter,
    network: Network<'a>,
    directory: &'a Path,
    consortium: String,
    recording: SparseTestFile,
    id: String,
}

impl AttachmentScenario<'_> {
    /// Kills `victim` in mid-transfer, and uses the other hub's metrics to check that the transfer resumes.
    fn test_transfer_survives_kill(&mut self, victim: usize) -> Result<()> {
        let (witness, metric) = if victim == ORIGIN { (RECEIVER, FETCHED) } else { (ORIGIN, SERVED) };
        let site = self.network.hub(witness).site;
        let size = self.recording.bytes;
        let bytes_before = figures::read_metric(site, metric)?;
        let bytes_transferred = || anyhow::Ok((figures::read_metric(site, metric)? - bytes_before) as u64);

        self.network.hub(RECEIVER).run_cli(&["object", "attachment", "get", &self.id, "--wait", "0"], &[BUSY])?;
        poll_until_some("half of the content to pass", DEADLINE, || {
            Ok((bytes_transferred()? >= size / 2).then_some(()))
        })?;
        self.network.kill_hub(victim)?;
        let bytes_at_kill = bytes_transferred()?;
        ensure!(bytes_at_kill < size, "the transfer had ended before the kill");

        self.network.start_stopped_hub(victim)?;
        self.wait_for_content()?;

        let repeated = bytes_transferred()?.checked_sub(size).context("less than the content has passed")?;
        self.check_retransmitted_bytes_within_limit(bytes_at_kill, repeated)?;
        self.network.wait_until_connected()
    }

    /// Waits until the receiver has the whole content.
    fn wait_for_content(&mut self) -> Result<()> {
        self.network.wait_for(RECEIVER, "the fetch to go on by itself", DEADLINE, |hub| {
            let entry = find_listed_attachment(hub, &self.id)?.context("the manifest is gone")?;
            ensure!(entry["state"] == "here", "it is {entry}");
            Ok(Some(()))
        })
    }

    /// Prints and limits the bytes that passed twice. A transfer that began again from zero would repeat many.
    fn check_retransmitted_bytes_within_limit(&self, bytes_at_kill: u64, repeated: u64) -> Result<()> {
        self.story.print_text(&format!(
            "Killed after {} MiB; {} KiB passed in addition to the content.",
            bytes_at_kill / MIB,
            repeated >> 10
        ));
        ensure!(repeated <= REPEATED_BYTES_MAX, "more than {} MiB were repeated", REPEATED_BYTES_MAX / MIB);
        Ok(())
    }

    fn test_resumed_save_and_drop(&self) -> Result<()> {
        let hub = self.network.hub(RECEIVER);
        let out = self.download_path();
        let mut part = File::create(self.directory.join(format!("{}.part", self.id)))?;
        std::io::copy(&mut File::open(&self.recording.path)?.take(MIB + 7), &mut part)?;
        let mut get = hub.command(&["object", "attachment", "get", &self.id, "--out"]);
        let saved = run_program(get.arg(&out), &[0])?;
        ensure!(
            String::from_utf8_lossy(&saved.stderr).contains("Resuming"),
            "the download restarted instead of resuming"
        );

        // The file exists now.
        run_program(&mut get, &[1])?;

        self.recording.verify_and_delete_copy(&out)?;
        hub.run_cli(&["object", "attachment", "remove", &self.id], &[0])?;
        check_attachment_file_is_absent(&hub.site.data_directory(), &self.id)
    }

    /// Checks that plain curl can resume an interrupted download of a large file from the hub's HTTPS API. Fetches
    /// the first third, then the rest, and compares the result with the original. Without curl, reports the missing
    /// tool instead.
    fn test_curl_resumes_download(&self) -> Result<()> {
        if Command::new("curl").arg("--version").output().is_err() {
            return report_skip_or_fail("resuming a download", "curl", "curl");
        }

        let hub = self.network.hub(RECEIVER);
        let client = Client::create_account(&hub, "analyst", "--kind person")?;

        // A range request stands in for a download that broke off.
        let first = self.recording.bytes / 3;
        self.download_with_curl(&client, &["--range", &format!("0-{}", first - 1)])?;

        // `-C -` continues at the end of the file. The hub must answer 206 (Partial Content) with only the missing
        // bytes.
        let rest = self.download_with_curl(&client, &["-C", "-"])?;
        ensure!(rest == format!("206 {}", self.recording.bytes - first), "curl got status and bytes {rest}");
        self.recording.verify_and_delete_copy(&self.download_path())
    }

    /// Downloads the recording from the receiver as `client`. Returns the HTTP status and the number of bytes received.
    fn download_with_curl(&self, client: &Client, options: &[&str]) -> Result<String> {
        let mut command = Command::new("curl");
        command.args(["-fsS", "--noproxy", "*", "-w", "%{http_code} %{size_download}", "--cacert"]);
        command.arg(self.network.hub(RECEIVER).site.api_certificate_path());
        command.args(["-H", &format!("Authorization: {}", client.key)]).args(options);
        command.arg("-o").arg(self.download_path()).arg(format!("{}/attachments/{}/content", client.url, self.id));
        Ok(String::from_utf8_lossy(&run_program(&mut command, &[0])?.stdout).into_owned())
    }

    fn check_attachment_has_not_leaked(&mut self) -> Result<()> {
        self.network.wait_until_synchronised()?;
        let outsider = self.network.hub(OUTSIDER);
        ensure!(find_listed_attachment(outsider, &self.id)?.is_none(), "it lists the attachment");
        outsider.run_cli(&["object", "attachment", "get", &self.id], &[NOT_FOUND])?;
        check_attachment_file_is_absent(&outsider.site.data_directory(), &self.id)?;

        ensure!(
            !find_files_containing_text(CANARY, &self.recording.path)?.is_empty(),
            "the canary is missing from the original file"
        );
        for hub in self.network.hubs() {
            let files = find_files_containing_text(CANARY, &hub.site.directory)?;
            ensure!(files.is_empty(), "plaintext is in {files}");
        }
        Ok(())
    }

    fn test_audit_shows_fetch(&mut self, programs: &Programs) -> Result<()> {
        let bundles: Vec<PathBuf> = (0..HUBS).map(|n| self.directory.join(format!("bundle-{n}"))).collect();
        self.network.wait_until_synchronised()?;
        self.network.hubs().zip(&bundles).try_for_each(|(hub, bundle)| hub.export_bundle(bundle).map(drop))?;

        let journey = audit::run_query(programs, &bundles, &self.consortium, &["journey", &self.id])?;
        journey.lines().for_each(|line| println!("{}", format!("    {line}").trim_end()));
        let unwrapped = journey.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(unwrapped.contains("served the content to EE."), "the journey lacks the fetch");
        Ok(())
    }

    fn test_withdrawal_deletes_content(&mut self) -> Result<()> {
        [ORIGIN, RECEIVER].into_iter().try_for_each(|n| self.network.hub(n).backup(&self.backup_path(n)))?;
        ensure!(
            check_attachment_file_is_absent(&self.backup_path(ORIGIN), &self.id).is_err(),
            "the origin's backup lacks the content"
        );
        withdraw(self.network.hub(ORIGIN), &self.id, "personal-data", "the crew can be heard")?;

        for n in [ORIGIN, RECEIVER] {
            destroy_copy_once_withdrawn(&mut self.network, n, &self.id)?;
            let hub = self.network.hub(n);
            hub.run_cli(&["object", "attachment", "get", &self.id], &[NOT_FOUND])?;
            for directory in [hub.site.data_directory(), self.backup_path(n)] {
                poll_until_some("the file to be deleted", DEADLINE, || {
                    check_attachment_file_is_absent(&directory, &self.id).map(Some)
                })?;
            }
        }
        Ok(())
    }

    /// Uploads half of a file with tus, the protocol for resumable uploads, and kills the hub. Checks that the
    /// upload then resumes and arrives intact.
    fn test_tus_resumes_upload(&mut self) -> Result<()> {
        // The client is the Python library tuspy, which may not be installed.
        let Some(python) = std::env::var_os(TUSPY).map(PathBuf::from).filter(|python| python.is_file()) else {
            return report_skip_or_fail("resuming an upload", &format!("tuspy; set {TUSPY}=$(.ci/tuspy)"), "tuspy");
        };

        let origin = self.network.hub(ORIGIN);
        // An earlier step withdrew the first test file, and the hub refuses withdrawn content. So make this one longer.
        let recording = SparseTestFile::create(self.directory.join("uplink.pcap"), self.recording.bytes / MIB + 1)?;
        let client = Client::create_default_account(&origin)?;

        // Without a URL to resume, the client stops halfway and prints where.
        let progress = self.run_tus_client(&python, &client, &recording.path, &[])?;
        let (url, offset) = progress.trim().split_once(' ').context("the client printed no offset")?;

        // The file contains a marker, the canary, which must not be readable on the hub's disk.
        let files = find_files_containing_text(CANARY, &origin.site.directory)?;
        ensure!(files.is_empty(), "plaintext of an unfinished upload is in {files}");

        // Crash the hub, and send the second half.
        self.network.kill_hub(ORIGIN)?;
        self.network.start_stopped_hub(ORIGIN)?;
        self.network.wait_until_connected()?;
        self.run_tus_client(&python, &client, &recording.path, &[url, offset])?;
        self.story.print_text(&format!("It went on at byte {offset}."));

        // The upload's URL ends in the id under which the receiving hub must have the file.
        let id = url.rsplit('/').next().unwrap_or_default();
        self.download_and_verify_copy(id, &recording)
    }

    /// Uploads `file` at the origin for the receiver, and returns what the client printed.
    fn run_tus_client(&self, python: &Path, client: &Client, file: &Path, resume_arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(python);
        command.args(["-c", TUS_CLIENT, &format!("{}/attachments/uploads", client.url)]).arg(file);
        command.arg(&self.network.hub(RECEIVER).site.country).args(resume_arguments).env("CRESSET_KEY", &client.key);
        command.env("REQUESTS_CA_BUNDLE", self.network.hub(ORIGIN).site.api_certificate_path()).env("no_proxy", "*");
        Ok(String::from_utf8_lossy(&run_program(&mut command, &[0])?.stdout).into_owned())
    }

    /// Downloads an attachment at the receiver, and compares it with `recording`.
    fn download_and_verify_copy(&mut self, id: &str, recording: &SparseTestFile) -> Result<()> {
        let receiver = self.network.hub(RECEIVER);
        wait_for_manifest(&mut self.network, RECEIVER, id)?;
        run_program(receiver.command(&["object", "attachment", "get", id, "--out"]).arg(self.download_path()), &[0])?;
        recording.verify_and_delete_copy(&self.download_path())
    }

    /// Restores the origin with all peers stopped, so that it cannot learn of the withdrawal from them.
    fn test_restore_keeps_withdrawal(&mut self) -> Result<()> {
        let hub = self.network.hub(ORIGIN);
        self.network.stop_all()?;
        disk::remove_directory(&hub.site.data_directory())?;
        run_program(
            hub.command(&["hub", "restore", "--consortium", &self.consortium]).arg(self.backup_path(ORIGIN)),
            &[0],
        )?;
        self.network.start_stopped_hub(ORIGIN)?;

        let get = crate::process::capture_output(
            hub.command(&["object", "attachment", "get", &self.id, "--out"]).arg(self.download_path()),
        )?;
        ensure!(!get.status.success() && !self.download_path().exists(), "the restored hub serves the content");
        self.story.print_text(&String::from_utf8_lossy(&get.stderr));
        check_attachment_file_is_absent(&hub.site.data_directory(), &self.id)
    }

    fn download_path(&self) -> PathBuf {
        self.directory.join("saved.h5")
    }

    fn backup_path(&self, n: usize) -> PathBuf {
        self.directory.join(format!("backup-{n}"))
    }
}

/// Fails if a data or backup directory has a file of the attachment.
fn check_attachment_file_is_absent(directory: &Path, id: &str) -> Result<()> {
    let folder = directory.join("attachments");
    if !folder.try_exists()? {
        return Ok(());
    }

    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        ensure!(path.file_stem() != Some(OsStr::new(id)), "`{}` exists", path.display());
    }
    Ok(())
}
