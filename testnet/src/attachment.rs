//! Large files for scenarios and benchmarks, and a hub's attachments through the command line.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use aws_lc_rs::digest::{Context as Hash, SHA256};
use data_encoding::HEXLOWER;
use serde_json::Value;

use crate::hub::{Hub, PENDING};
use crate::network::Network;
use crate::process::run_expecting_exit_codes;

pub(crate) const MIB: u64 = 1 << 20;
/// Marker at the start of every mebibyte of a [`SparseTestFile`].
pub(crate) const CANARY: &str = "canary-hydrophone";
/// Exit code: try again later.
pub(crate) const BUSY: i32 = 6;
const ARRIVAL_DEADLINE: Duration = Duration::from_secs(60);

/// A sparse file, which takes little room however large it is. Dropping it deletes it.
pub(crate) struct SparseTestFile {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

impl SparseTestFile {
    /// A little longer than `mib`, so that its last chunk is short. No two chunks are equal.
    pub(crate) fn create(path: PathBuf, mib: u64) -> Result<Self> {
        let file = File::create(&path).with_context(|| format!("cannot write `{}`", path.display()))?;
        (0..=mib).try_for_each(|n| file.write_all_at(format!("{CANARY} {n}").as_bytes(), n * MIB))?;
        Ok(Self { path, bytes: file.metadata()?.len() })
    }

    /// Publishes the file as a TLP:AMBER attachment for the hubs in `to`, and returns its UUID.
    pub(crate) fn publish(&self, hub: Hub<'_>, to: &str) -> Result<String> {
        let mut command =
            hub.command(&["--json", "object", "attachment", "add", "--kind", "sensor", "--label", "amber", "--to", to]);
        let answer: Value =
            serde_json::from_slice(&run_expecting_exit_codes(command.arg(&self.path), &[0, PENDING])?.stdout)?;
        answer["objects"][0]["uuid"].as_str().map(str::to_owned).context("`attachment add` printed no UUID")
    }

    /// Checks that a file has the same content, and deletes it.
    pub(crate) fn verify_and_delete_copy(&self, copy: &Path) -> Result<()> {
        ensure!(
            hash_file_sha256(copy)? == hash_file_sha256(&self.path)?,
            "`{}` differs from the original",
            copy.display()
        );
        Ok(std::fs::remove_file(copy)?)
    }
}

impl Drop for SparseTestFile {
    fn drop(&mut self) {
        // On failure, the file is removed later with the network's directory.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// The SHA-256 of a file, in hexadecimal.
pub(crate) fn hash_file_sha256(path: &Path) -> Result<String> {
    let mut file = File::open(path)?;
    let mut hash = Hash::new(&SHA256);
    let mut buffer = vec![0; MIB as usize];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(HEXLOWER.encode(hash.finish().as_ref())),
            count => hash.update(&buffer[..count]),
        }
    }
}

/// The entry of `cresset object attachment list`.
pub(crate) fn find_listed_attachment(hub: Hub<'_>, id: &str) -> Result<Option<Value>> {
    let list: Value = serde_json::from_slice(&hub.run_cli(&["--json", "object", "attachment", "list"], &[0])?.stdout)?;
    Ok(list["attachments"].as_array().context("no list")?.iter().find(|one| one["id"] == id).cloned())
}

/// Waits until a hub has the manifest, and returns its entry.
pub(crate) fn wait_for_manifest(network: &mut Network<'_>, n: usize, id: &str) -> Result<Value> {
    network.wait_for(n, "the manifest of an attachment", ARRIVAL_DEADLINE, |hub| find_listed_attachment(hub, id))
}
