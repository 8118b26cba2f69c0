use cresset_protocol::object::schema::MispSchema;

use super::*;
use crate::bundle::{Layer, PolicyBundle};
use crate::engine::Engine;
use crate::plan::file::PlannedObject;
use crate::plan::tests::{event, origin, recipients, to_lu_and_group};
use crate::plan::{Addressing, ReleasePlan, plan_release_in};
use crate::replay::{BundleSet, ReplayResult, replay};

const ROSTER: RosterDigest = RosterDigest([5; 32]);

/// A bundle that requires a second person's approval for TLP:AMBER.
fn four_eyes() -> PolicyBundle {
    let rule = r#"@id("amber-four-eyes") @words("TLP:AMBER leaves with a second person only") @obligation("second-person")
        permit (principal, action == Action::"oblige", resource) when { resource.tlp == "AMBER" };"#;
    PolicyBundle::overlay("national", 1, Layer::National, rule)
}

fn planned(addressing: &Addressing) -> ReleasePlan {
    let engine = Engine::with_bundles(&[PolicyBundle::baseline(), four_eyes()]).unwrap();
    plan_release_in(&MispSchema, &engine, &event(), &recipients(), addressing, &origin()).unwrap()
}

fn approved(plan: &ReleasePlan, publisher: u32, approvers: &[u32]) -> ReleaseAudit {
    let approvers: BTreeSet<Approver> =
        approvers.iter().map(|user| Approver { user: *user, at: UnixSeconds(7) }).collect();
    let approval = PlannedObject::new(plan, &[0; 32], [6; 32]).approval(ROSTER, publisher, &approvers);
    ReleaseAudit { approval: Some(approval), ..plan.audit.clone() }
}

#[test]
fn a_second_person_is_wanted_for_what_leaves_and_for_nothing_else() {
    let amber_leaves = planned(&to_lu_and_group());
    assert_eq!(amber_leaves.audit.check_approval(), Err(ApprovalError::Missing));
    let engine = Engine::with_bundles(&[PolicyBundle::baseline(), four_eyes()]).unwrap();
    let rules = amber_leaves.audit.second_person_rules(&engine);
    assert_eq!(rules.iter().map(|rule| rule.id.as_str()).collect::<Vec<_>>(), ["amber-four-eyes"]);
    let amber_stays = planned(&Addressing::default());
    assert!(!amber_stays.releases_nothing());
    assert_eq!(amber_stays.audit.check_approval(), Ok(()));
}

#[test]
fn whoever_publishes_is_not_the_second_person() {
    let plan = planned(&to_lu_and_group());
    let check = |publisher, approvers: &[u32]| approved(&plan, publisher, approvers).check_approval();
    assert_eq!(check(1, &[2]), Ok(()));
    assert_eq!(check(1, &[1, 2]), Ok(()));
    assert_eq!(check(1, &[1]), Err(ApprovalError::SamePerson));
    assert_eq!(check(1, &[]), Err(ApprovalError::SamePerson));
}

#[test]
fn an_approval_fits_its_own_release_only() {
    let plan = planned(&to_lu_and_group());
    let honest = approved(&plan, 1, &[2, 3]);
    let later = |audit: &mut ReleaseAudit| audit.situation.now = UnixSeconds(audit.situation.now.0 + 60);
    let check = |change: &dyn Fn(&mut ReleaseAudit)| {
        let mut audit = honest.clone();
        change(&mut audit);
        audit.check_approval()
    };
    assert_eq!(check(&later), Ok(()), "the clock goes on between approval and release");
    assert_eq!(check(&|a| a.answers[0].rules.clear()), Err(ApprovalError::OtherPlan));
    assert_eq!(check(&|a| a.version.0 += 1), Err(ApprovalError::OtherPlan));
    assert_eq!(check(&|a| a.approval.as_mut().unwrap().roster.0[0] ^= 1), Err(ApprovalError::OtherPlan));
    assert_eq!(check(&|a| a.approval.as_mut().unwrap().content[0] ^= 1), Err(ApprovalError::OtherPlan));
    assert_eq!(check(&|a| a.approval.as_mut().unwrap().approvers.reverse()), Err(ApprovalError::Order));
}

#[test]
fn an_approved_record_is_read_and_replayed_like_any_other() {
    let audit = approved(&planned(&to_lu_and_group()), 1, &[2]);
    assert_eq!(ReleaseAudit::from_bytes(&audit.to_bytes().unwrap()), Ok(audit.clone()));
    let mut bundles = BundleSet::with_baseline();
    bundles.insert(four_eyes());
    assert!(matches!(replay(&audit, &bundles), ReplayResult::Confirmed { .. }));
}

/// The obligation asks for a person and changes nothing in what recipients get.
#[test]
fn hubs_share_a_view_whoever_has_to_approve() {
    let plan = planned(&Addressing { groups: to_lu_and_group().groups, ..Addressing::default() });
    assert!(plan.views.iter().all(|view| view.obligations.is_empty()));
}
