//! The honest fixture replays deterministically to WITNESSED, and any corruption changes the verdict.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::source::BundleSource;
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::ConsortiumId;

use crate::flip::{FlipTestPlan, POSITIONS_PER_FILE, flip_test};
use crate::support::replay;
use crate::support::story::AuditFixture;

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

#[test]
fn the_told_story_is_witnessed_and_gives_one_result() {
    let story = AuditFixture::told();
    let bundle = story.export(0);
    let first = audit(vec![&bundle], story.consortium.id);
    assert_eq!(first.verdict, Verdict::Witnessed, "{}", first.to_text());
    assert!(first.findings.is_empty());
    let second = audit(vec![&bundle.clone()], story.consortium.id);
    assert_eq!((first.digest(), first.to_json()), (second.digest(), second.to_json()));
    let own = first.logs.iter().find(|log| log.own).unwrap();
    assert_eq!((own.records.releases_confirmed, own.records.releases_not_confirmed), (1, 0));
    assert!(own.records.decisions > 0 && own.records.erased == 1);
    let text = first.to_text();
    for expected in ["withdrawn (Error)", "every decision was reproduced", "Limits of this evidence"] {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
}

#[test]
fn several_bundles_tell_one_journey_in_any_order() {
    let story = AuditFixture::told();
    let at = story.export(0);
    let lu = story.export(1);
    let ee = story.export(2);
    let forward = audit(vec![&at, &lu, &ee], story.consortium.id);
    let backward = audit(vec![&ee, &at, &lu, &at], story.consortium.id);
    assert_eq!(forward.digest(), backward.digest());
    let received = forward.objects[0].steps.iter().filter(|step| step.what == "received: Admitted").count();
    assert_eq!(received, 2, "{}", forward.to_text());
    // Only Austria has confirmed Luxembourg and Estonia, which are in scope now.
    assert_eq!(forward.verdict, Verdict::SignedOnly, "{}", forward.to_text());
}

#[test]
fn every_turned_bit_changes_the_verdict() {
    let story = AuditFixture::told();
    let bundle = story.export(0);
    let mut once = |source: &dyn BundleSource| audit(vec![source], story.consortium.id);
    let plan = FlipTestPlan { flips: 2_000, per_file: POSITIONS_PER_FILE, seed: 7, resealed: false };
    let report = flip_test(&bundle, plan, &mut once);
    assert!(report.flips >= 2_000 && report.flips >= report.files * 40, "{report:?}");
    assert_eq!(report.unnoticed, [], "{report:?}");
}

mod slow {
    use super::*;

    /// The forger updates the file's digest in the manifest, so only content checks can detect the change.
    #[test]
    fn every_turned_bit_behind_a_new_digest_changes_the_verdict() {
        let story = AuditFixture::told();
        let bundle = story.export(0);
        let mut once = |source: &dyn BundleSource| audit(vec![source], story.consortium.id);
        let plan = FlipTestPlan { flips: 0, per_file: 8, seed: 11, resealed: true };
        let report = flip_test(&bundle, plan, &mut once);
        assert_eq!(report.unnoticed, [], "{report:?}");
    }

    #[test]
    fn no_seeded_edit_of_a_bundle_panics_or_goes_unnoticed() {
        use crate::support::mutation::{EDIT_BYTES, check_bundle};
        use proptest::prelude::any;
        use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

        let config = Config { cases: 200, failure_persistence: None, ..Config::default() };
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
            .run(&proptest::collection::vec(any::<[u8; EDIT_BYTES]>(), 1..3), |edits| {
                check_bundle(edits.as_flattened(), replay);
                Ok(())
            })
            .unwrap();
    }
}
