//! Model checks of `RosterChain::accept` (`protocol-spec/05-membership.md`, 5.4 and 5.5).

mod chains;
mod model;
mod properties;

use chains::Change::{ActivateHub, Policy, RemoveHub, ReplaceOfficers, SecondAttempt};
use model::{Abandonment, Defect, RosterModel, Setting};
use properties::*;

use super::{assert_properties_hold, assert_property_fails};

const TWO_OF_THREE: Setting = Setting {
    officers: 3,
    quorum: 2,
    rounds: &[&[RemoveHub, Policy], &[RemoveHub, Policy], &[Policy]],
    stolen: 0,
    leak_after: None,
    abandonment: Abandonment::Never,
    defect: None,
};
const THREE_OF_FOUR: Setting = Setting { officers: 4, quorum: 3, ..TWO_OF_THREE };

/// Conflicts multiply the states, so one setting has twins of twins and the next has a third version.
const TWO_OF_THREE_WITH_THIEF: Setting =
    Setting { rounds: &[&[RemoveHub, Policy], &[RemoveHub, Policy]], stolen: 1, ..TWO_OF_THREE };
const DEEP_SPLIT: Setting =
    Setting { rounds: &[&[RemoveHub, Policy], &[Policy], &[Policy]], ..TWO_OF_THREE_WITH_THIEF };
const THREE_OF_FOUR_WITH_THIEF: Setting = Setting { stolen: 1, ..THREE_OF_FOUR };

const ABANDONING: Setting = Setting {
    rounds: &[&[RemoveHub, Policy, SecondAttempt], &[Policy]],
    abandonment: Abandonment::Agreed,
    ..THREE_OF_FOUR
};

const LEAK_AFTER_REPLACEMENT: Setting = Setting {
    rounds: &[&[ReplaceOfficers, Policy], &[RemoveHub, Policy], &[Policy]],
    leak_after: Some(|chain| chain.is_replacement_final),
    ..TWO_OF_THREE
};
const LEAK_AFTER_REMOVAL: Setting = Setting {
    rounds: &[&[RemoveHub, Policy], &[Policy, ActivateHub], &[Policy, ActivateHub]],
    leak_after: Some(|chain| chain.is_removal_final),
    ..TWO_OF_THREE
};

#[test]
fn two_of_three_with_journals_never_conflict_and_can_always_finish() {
    let properties =
        [no_conflict(), hubs_converge(), removed_hub_stays_out(), officers_can_finish(), reaches_last_version()];
    assert_properties_hold(RosterModel::new(TWO_OF_THREE, &properties));
}

#[test]
fn without_journals_honest_officers_cause_a_conflict() {
    let setting = Setting { defect: Some(Defect::NoJournal), ..TWO_OF_THREE };
    assert_property_fails(RosterModel::new(setting, &[no_conflict()]));
}

#[test]
fn three_of_four_withstand_one_stolen_key() {
    let properties = [no_conflict(), hubs_converge(), removed_hub_stays_out(), reaches_last_version()];
    assert_properties_hold(RosterModel::new(THREE_OF_FOUR_WITH_THIEF, &properties));
}

#[test]
fn one_stolen_key_splits_two_of_three() {
    assert_property_fails(RosterModel::new(TWO_OF_THREE_WITH_THIEF, &[hubs_converge()]));
}

#[test]
fn hubs_that_discard_evidence_split_silently() {
    let setting = Setting { defect: Some(Defect::DiscardsEvidence), ..TWO_OF_THREE_WITH_THIEF };
    assert_property_fails(RosterModel::new(setting, &[split_is_reported()]));
}

/// A hub that has resolved two twins refuses a successor of one of them, and gets no evidence from that refusal.
#[test]
fn only_one_side_may_report_a_split() {
    assert_property_fails(RosterModel::new(TWO_OF_THREE_WITH_THIEF, &[split_is_reported_by_both()]));
}

#[test]
fn hubs_that_ignore_a_removal_by_a_twin_let_the_removed_hub_in() {
    let setting = Setting { defect: Some(Defect::IgnoresRemovalByTwin), ..TWO_OF_THREE_WITH_THIEF };
    assert_property_fails(RosterModel::new(setting, &[removed_hub_stays_out()]));
}

#[test]
fn officers_who_agree_to_abandon_proposals_can_always_finish() {
    let properties = [no_conflict(), officers_can_finish(), reaches_second_attempt()];
    assert_properties_hold(RosterModel::new(ABANDONING, &properties));
}

#[test]
fn officers_who_never_abandon_a_proposal_get_stuck_in_a_tie() {
    let setting = Setting { abandonment: Abandonment::Never, ..ABANDONING };
    assert_property_fails(RosterModel::new(setting, &[officers_can_finish()]));
}

#[test]
fn signing_an_abandoned_proposal_strands_a_hub() {
    let setting = Setting { officers: 3, quorum: 2, abandonment: Abandonment::WithoutAgreement, ..ABANDONING };
    assert_property_fails(RosterModel::new(setting, &[hubs_converge()]));
}

/// The thief completes an abandoned proposal that lacked one signature.
#[test]
fn three_of_four_do_not_withstand_a_stolen_key_after_abandoning_a_proposal() {
    let setting = Setting { stolen: 1, ..ABANDONING };
    assert_property_fails(RosterModel::new(setting, &[no_conflict()]));
}

#[test]
fn keys_that_leak_after_their_replacement_is_final_stay_out() {
    let properties = [replaced_keys_stay_out(), hubs_converge(), officers_can_finish(), reaches_use_of_leaked_keys()];
    assert_properties_hold(RosterModel::new(LEAK_AFTER_REPLACEMENT, &properties));
}

#[test]
fn keys_that_leak_before_their_replacement_is_final_undo_it() {
    let setting = Setting { leak_after: Some(|chain| chain.has_new_officers), ..LEAK_AFTER_REPLACEMENT };
    assert_property_fails(RosterModel::new(setting, &[replaced_keys_stay_out()]));
}

#[test]
fn a_stolen_quorum_cannot_undo_a_final_removal() {
    let properties = [removed_hub_stays_out(), reaches_use_of_leaked_keys()];
    assert_properties_hold(RosterModel::new(LEAK_AFTER_REMOVAL, &properties));
}

#[test]
fn a_stolen_quorum_undoes_a_removal_that_is_not_final() {
    let setting = Setting { leak_after: Some(|chain| chain.has_removal), ..LEAK_AFTER_REMOVAL };
    assert_property_fails(RosterModel::new(setting, &[removed_hub_stays_out()]));
}

mod slow {
    use super::*;

    #[test]
    fn a_split_is_reported_and_a_removed_hub_stays_out() {
        let properties = [
            split_is_reported(),
            removed_hub_stays_out(),
            reaches_split(),
            reaches_resolution(),
            reaches_removal_by_twin(),
        ];
        assert_properties_hold(RosterModel::new(TWO_OF_THREE_WITH_THIEF, &properties));
    }

    #[test]
    fn a_deeper_split_is_reported_and_a_removed_hub_stays_out() {
        let properties = [
            split_is_reported(),
            removed_hub_stays_out(),
            reaches_split(),
            reaches_resolution(),
            reaches_removal_by_twin(),
        ];
        assert_properties_hold(RosterModel::new(DEEP_SPLIT, &properties));
    }
}
