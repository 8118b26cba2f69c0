//! Joins a directory of archives, such as scheduled bundles, into one bundle for each exporting hub (`protocol-spec/10-audit.md`, 10.10).
//!
//! The result has the files of a whole bundle, so the replay checks it like any other. No limit applies to their number. Only
//! their places in the archives are kept in memory, and no archive stays open.
//!
//! Joining trusts nothing: each file is digested whenever it is read, and the replay verifies the checkpoints of all archives.

mod files;
mod log;
mod stored;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};

use self::files::JoinedFiles;
use crate::archive::TarBundle;
use crate::bundle::{Bundle, BundlePart, BundleReadError};
use crate::progress::{ProgressObserver, ReplayStage, StageProgress};

/// The place of an archive among all. Its log's size counts before its date, which a wrong clock can put into the future.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ArchiveOrder {
    consortium: ConsortiumId,
    domain: String,
    generation: u64,
    size: u64,
    created: UnixSeconds,
    digest: [u8; 32],
}

/// Verifies the files of all archives, and returns one bundle for each exporting hub.
pub(crate) fn join_archives<'s>(
    paths: &[PathBuf],
    observer: Option<ProgressObserver<'_>>,
) -> Result<Vec<Bundle<'s>>, BundleReadError> {
    let progress = StageProgress::new(observer, ReplayStage::Files, 2 * paths.len() as u64);

    // Copies of one bundle have the same place, and the signed one counts.
    let mut ordered = BTreeMap::new();
    for path in paths {
        let (order, is_signed) = verify_archive(path).map_err(|fault| fault.into_archive_error(path))?;
        if is_signed || !ordered.contains_key(&order) {
            ordered.insert(order, path);
        }
        progress.advance(1);
    }

    let mut by_hub = BTreeMap::new();
    for (order, path) in ordered {
        let files =
            by_hub.entry((order.consortium, order.domain)).or_insert_with(|| JoinedFiles::new(order.consortium));
        files.add_archive(BundlePart { path: path.as_path().into(), digest: order.digest })?;
        progress.advance(1);
    }
    by_hub.into_values().map(|files| files.into_bundle()).collect()
}

/// Verifies an archive against its manifest. Returns its place, and whether it has a signature.
fn verify_archive(path: &Path) -> Result<(ArchiveOrder, bool), BundleReadError> {
    let archive = TarBundle::open(path)?;
    let bundle = Bundle::open(&archive)?;
    let manifest = bundle.manifest();
    let own = manifest.logs.iter().find(|listed| listed.own);

    let order = ArchiveOrder {
        consortium: manifest.consortium,
        domain: own.map(|own| own.origin.domain().to_owned()).unwrap_or_default(),
        generation: own.map_or(0, |own| own.origin.generation().into()),
        size: own.map_or(0, |own| own.size.0),
        created: manifest.created,
        digest: bundle.digest(),
    };
    Ok((order, bundle.signature().is_some()))
}
