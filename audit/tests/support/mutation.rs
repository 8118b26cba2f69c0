//! Edits an honest bundle by a script of bytes. The `bundle` fuzz target and a seeded test run the same check.
//!
//! The input is a script and not a bundle, because arbitrary bytes never pass the manifest's digests, and because a
//! script still reproduces a failure under the fresh keys of the next run.

use std::sync::LazyLock;

use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::source::{BundleSource, InMemoryBundle};
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::bundle::MANIFEST_PATH;
use sha2::{Digest, Sha256};

use super::reseal;
use super::story::AuditFixture;

/// One edit: file, operation, offset (two bytes), value.
pub const EDIT_BYTES: usize = 5;

static HONEST: LazyLock<(ConsortiumId, InMemoryBundle)> = LazyLock::new(|| {
    let story = AuditFixture::told();
    (story.consortium.id, story.export(0))
});

/// The honest bundle after the edits, with every digest and the seal recomputed as a forger would.
fn mutated(script: &[u8]) -> InMemoryBundle {
    let mut bundle = HONEST.1.clone();
    let paths: Vec<String> = bundle.0.keys().cloned().collect();
    let edits =
        script.as_chunks::<EDIT_BYTES>().0.iter().map(|edit| (&paths[usize::from(edit[0]) % paths.len()], &edit[..]));
    let (of_manifest, of_files): (Vec<_>, Vec<_>) = edits.partition(|(path, _)| *path == MANIFEST_PATH);
    for (path, edit) in of_files {
        apply(bundle.0.get_mut(path).unwrap(), edit);
    }
    reseal(&mut bundle);
    // The sealed manifest is 0x82 0x59, a length of two bytes, the manifest, 0x58 0x20 and its digest.
    let sealed = bundle.0.get_mut(MANIFEST_PATH).unwrap();
    assert_eq!(sealed[..2], [0x82, 0x59]);
    let mut manifest = sealed[4..sealed.len() - 34].to_vec();
    of_manifest.into_iter().for_each(|(_, edit)| apply(&mut manifest, edit));
    let digest = Sha256::new().chain_update(b"cresset/bundle/1\n").chain_update(&manifest).finalize();
    let length = u16::try_from(manifest.len()).unwrap().to_be_bytes();
    *sealed = [&[0x82, 0x59], &length[..], &manifest, &[0x58, 0x20], &digest[..]].concat();
    bundle
}

fn apply(content: &mut Vec<u8>, edit: &[u8]) {
    let at = usize::from(u16::from_be_bytes([edit[2], edit[3]])) % content.len().max(1);
    let value = edit[4];
    match edit[1] % 8 {
        0 => content.insert(at, value),
        _ if content.is_empty() => {}
        1 => drop(content.remove(at)),
        2 => content.truncate(at),
        3 | 4 => content[at] = value,
        _ => content[at] ^= 1 << (value % 8),
    }
}

/// The replay does not panic, and no edit of a listed file leaves the verdict at WITNESSED.
pub fn check_bundle(script: &[u8], replay: fn(&ReplayRequest<'_>) -> Report) {
    let (consortium, honest) = &*HONEST;
    let bundle = mutated(script);
    let report = replay(&ReplayRequest {
        sources: vec![&bundle as &dyn BundleSource],
        consortium: Some(*consortium),
        demand: ConfirmationRequirement::Fraction(QuorumFraction::Majority),
        public_only: false,
        until: None,
        hubs: Vec::new(),
    });
    assert!(!report.to_text().is_empty());
    let changed = bundle.0.iter().find(|(path, content)| *path != MANIFEST_PATH && honest.0[*path] != **content);
    if let Some((path, _)) = changed {
        assert_ne!(report.verdict, Verdict::Witnessed, "an edit of {path} goes unnoticed");
    }
}
