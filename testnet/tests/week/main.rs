//! A week of traffic between ten hubs under five changes of the policy: every decision is made, recorded, logged and exported by the
//! code that hubs run, and evaluated again by the auditor's.
//!
//! `CRESSET_WEEK_SEED` repeats a run.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests fail loudly")]

mod consortium;
mod hub;
mod traffic;

use std::collections::BTreeMap;

use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
use cresset_audit::replay::{ReplayRequest, replay};
use cresset_audit::report::Report;
use cresset_audit::source::{BundleSource, DirectoryBundle, InMemoryBundle};
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::bundle::{BundleManifest, BundledFile, MANIFEST_PATH};
use traffic::{Week, WeekRng};

/// Bit flips per kind of file.
const FLIPS: usize = 60;

fn audit(sources: Vec<&dyn BundleSource>, consortium: ConsortiumId) -> Report {
    replay(&ReplayRequest {
        sources,
        consortium: Some(consortium),
        demand: ConfirmationRequirement::Fraction(QuorumFraction::Majority),
        public_only: false,
        until: None,
        hubs: Vec::new(),
    })
}

fn resealed(mut files: BTreeMap<String, Vec<u8>>) -> InMemoryBundle {
    let mut manifest = BundleManifest::decode(&files[MANIFEST_PATH]).unwrap();
    let listed = files.iter().filter(|(path, _)| *path != MANIFEST_PATH);
    manifest.files = listed.map(|(path, content)| BundledFile::of(path, content)).collect();
    files.insert(MANIFEST_PATH.to_owned(), manifest.to_bytes());
    InMemoryBundle(files)
}

mod slow {
    use super::*;

    #[test]
    fn a_week_of_decisions_comes_out_as_logged_and_a_flipped_byte_does_not() {
        let seed = std::env::var("CRESSET_WEEK_SEED").map_or(0x7eed, |seed| seed.parse().unwrap());
        eprintln!("CRESSET_WEEK_SEED={seed}");
        let week = Week::live(seed);
        let exported: Vec<DirectoryBundle> = week.exports.iter().map(|path| DirectoryBundle::new(path)).collect();

        let report = audit(exported.iter().map(|bundle| bundle as &dyn BundleSource).collect(), week.consortium);
        assert_eq!(
            (report.verdict, report.findings.as_slice()),
            (Verdict::SignedOnly, &[][..]),
            "{}",
            report.to_text()
        );
        let confirmed: u64 = report.logs.iter().map(|log| log.records.releases_confirmed).sum();
        let not_confirmed: u64 = report.logs.iter().map(|log| log.records.releases_not_confirmed).sum();
        assert_eq!((confirmed, not_confirmed), (week.releases, 0));
        let decisions: u64 = report.logs.iter().map(|log| log.records.decisions).sum();
        assert!(decisions >= 9 * week.releases, "{decisions} decisions");
        assert!(report.logs.iter().all(|log| log.records.audiences_confirmed > 0), "{}", report.to_text());
        let policies: Vec<usize> = report.logs.iter().map(|log| log.policies.len()).collect();
        assert_eq!(policies.iter().sum::<usize>(), week.policy_leaves, "{policies:?}");
        eprintln!("{} releases, {decisions} decisions, {} POLICY leaves", week.releases, week.policy_leaves);

        // Tamper with the bundle that has the most policy changes, recomputing each altered file's digest.
        let bundle = InMemoryBundle::load(&exported[0], 1 << 16, 1 << 30).unwrap();
        let mut dice = WeekRng::new(seed ^ 1);
        // Target the policy bundles, and the decision tables, whose inputs precede their results.
        for kind in ["policy/", "/audit/"] {
            let paths: Vec<&String> = bundle.0.keys().filter(|path| path.contains(kind)).collect();
            for _ in 0..FLIPS {
                let path = paths[dice.below(paths.len())].clone();
                let mut altered = bundle.0.clone();
                let bytes = altered.get_mut(&path).unwrap();
                let at = dice.below(bytes.len());
                bytes[at] ^= 1 << dice.below(8);
                let report = audit(vec![&resealed(altered)], week.consortium);
                assert!(report.verdict > Verdict::SignedOnly, "byte {at} of `{path}` went unnoticed");
            }
        }
    }
}
