//! Tests a chain of which the old versions are in the archive, and the switch to another chain.

use cresset_protocol::ids::GroupId;
use cresset_protocol::membership::summary::RosterSummary;

use super::*;

/// Enough that the chain is abridged twice.
const NEWEST: u64 = 25;

/// Versions 2 to `newest`. From version `fork` on they have another name.
fn sign_versions(scene: &MembershipFixture, newest: u64, fork: u64) -> Vec<SignedRoster> {
    let mut body = scene.listed.clone();
    let mut rosters = Vec::new();
    for version in 2..=newest {
        body.predecessors = vec![roster_digest(&codec::encode(&body))];
        body.version = RosterVersion(version);
        if version >= fork {
            body.name = "Rival".into();
        }
        rosters.push(scene.sign_roster(&body));
    }
    rosters
}

fn open_with_long_chain(scene: &MembershipFixture) -> (Membership, Vec<SignedRoster>) {
    let rosters = sign_versions(scene, NEWEST, u64::MAX);
    let membership = open(scene);
    for roster in &rosters {
        membership.verify_and_apply_rosters(std::slice::from_ref(roster), NOW).unwrap();
    }
    (open(scene), rosters)
}

fn open(scene: &MembershipFixture) -> Membership {
    Membership::open(scene.me, scene.data_dir.clone(), scene.root.clone(), Vec::new(), Vec::new(), NOW).unwrap()
}

#[test]
fn a_restarted_hub_holds_few_versions_and_serves_all() {
    let scene = scene();
    let (membership, rosters) = open_with_long_chain(&scene);

    assert_eq!(membership.snapshot().roster.version(), RosterVersion(NEWEST));
    assert!(membership.chain().iter().count() < 10);
    assert!(list_rosters_after(&membership, 1) == rosters);
    let old = membership.load_roster(&roster_digest(&rosters[0].body)).unwrap().unwrap();
    assert_eq!(old.version(), RosterVersion(2));
    assert!(!membership.verify_and_apply_rosters(&rosters, NOW).unwrap());
}

#[test]
fn a_lost_archive_file_is_reported_and_an_import_repairs_it() {
    let scene = scene();
    let (membership, rosters) = open_with_long_chain(&scene);
    let folder = scene.data_dir.roster_folder();
    let file = folder.list_file_names().unwrap().into_iter().find(|name| name.starts_with("version-3-")).unwrap();
    folder.remove(&file).unwrap();

    let damage = scene.data_dir.verify_roster_archive(&membership.chain()).unwrap_err();
    assert!(damage.to_string().contains(&file), "{damage}");
    assert!(membership.read_all_rosters().any(|read| read.is_err()));

    // A copy with a bad proof repairs nothing.
    let unsigned = SignedRoster { signatures: Vec::new(), ..rosters[1].clone() };
    membership.verify_and_apply_rosters(&[unsigned], NOW).unwrap();
    assert!(!folder.has_file(&file).unwrap());

    membership.verify_and_apply_rosters(&rosters, NOW).unwrap();
    scene.data_dir.verify_roster_archive(&membership.chain()).unwrap();
}

/// Whoever can write the hub's files must not be able to grant a sharing group's history.
#[test]
fn an_edited_summary_is_found() {
    let scene = scene();
    open_with_long_chain(&scene);
    let folder = scene.data_dir.roster_folder();
    let stored = folder.read("chain.cbor", usize::MAX - 1).unwrap();

    let mut fields = codec::map_entries(&stored).unwrap();
    let mut summaries: Vec<RosterSummary> = codec::decode(fields[&1], usize::MAX).unwrap();
    summaries[3].history_groups.push(GroupId([1; 16]));
    let summaries = codec::encode(&summaries);
    fields.insert(1, &summaries);
    folder.write("chain.cbor", &codec::encode_map_entries(&fields)).unwrap();

    let chain = scene.data_dir.load_roster_chain(NOW, &Verifier).unwrap();
    for outcome in
        [scene.data_dir.verify_roster_archive(&chain), snapshot::verify_group_grants(&chain, &scene.data_dir)]
    {
        assert!(matches!(outcome, Err(DataDirError::Chain(ChainError::Archive(RosterVersion(4))))));
    }
}

#[test]
fn a_rival_of_an_archived_version_raises_the_alarm() {
    let scene = scene();
    let (membership, _) = open_with_long_chain(&scene);
    let rival = sign_versions(&scene, 4, 4).pop().unwrap();

    let unsigned = SignedRoster { signatures: Vec::new(), ..rival.clone() };
    assert!(membership.verify_and_apply_rosters(&[unsigned], NOW).is_err());
    assert!(membership.list_roster_conflicts().is_empty());

    assert!(!membership.verify_and_apply_rosters(&[rival], NOW).unwrap());
    let conflicts = open(&scene).list_roster_conflicts();
    assert_eq!((conflicts[0].version, &conflicts[0].officers), (RosterVersion(4), &vec![ROLE.to_owned()]));
}

/// Another hub has followed one twin, and never accepts the resolution that this one has.
#[test]
fn a_successor_of_a_resolved_twin_raises_the_alarm() {
    let scene = scene();
    let membership = open(&scene);
    let followed = sign_versions(&scene, 3, u64::MAX);
    membership.verify_and_apply_rosters(&[followed[0].clone(), sign_versions(&scene, 2, 2).remove(0)], NOW).unwrap();
    membership.verify_and_apply_rosters(&[scene.sign_roster(&membership.chain().draft())], NOW).unwrap();
    assert!(membership.list_roster_conflicts().is_empty());

    let unsigned = SignedRoster { signatures: Vec::new(), ..followed[1].clone() };
    assert!(membership.verify_and_apply_rosters(&[unsigned], NOW).is_err());
    assert!(membership.list_roster_conflicts().is_empty());

    assert!(membership.verify_and_apply_rosters(&followed[1..], NOW).is_err());
    assert!(membership.check_peer_follows_rival(scene.other, &followed[1..]));
    assert_eq!(membership.list_roster_conflicts()[0].split_hubs, ["ee.hub.example"]);
}

#[test]
fn a_hub_switches_only_to_a_chain_that_has_split_from_its_own() {
    let scene = scene();
    let (membership, own) = open_with_long_chain(&scene);
    let verify = |later: &[SignedRoster], digest: Option<&str>| {
        let first = [scene.sign_roster(&scene.founding), scene.sign_roster(&scene.listed)];
        let newest = roster_digest(&later.last().unwrap().body).to_string();
        let file = RosterFile { rosters: [first.as_slice(), later].concat() };
        membership.verify_other_chain(&file, digest.unwrap_or(&newest), NOW)
    };

    let other = sign_versions(&scene, 20, 3);
    assert!(matches!(verify(&own[..2], None), Err(SwitchError::NotNewer)));
    assert!(matches!(verify(&sign_versions(&scene, NEWEST + 1, u64::MAX), None), Err(SwitchError::NoSplit)));
    assert!(matches!(verify(&other, Some("00")), Err(SwitchError::Digest(_))));
    assert!(matches!(verify(&other[1..], None), Err(SwitchError::Chain(_))));

    membership.switch_to_chain(verify(&other, None).unwrap(), NOW).unwrap();
    for membership in [membership, open(&scene)] {
        // Only a peer that shows the new chain ends the wait.
        membership.record_peer_roster_confirmation(scene.other, RosterVersion(NEWEST));
        assert!(membership.is_switch_unconfirmed());
        membership.record_peer_roster_confirmation(scene.other, RosterVersion(20));
        assert!(!membership.is_switch_unconfirmed());

        assert_eq!(membership.snapshot().roster.version(), RosterVersion(20));
        assert!(list_rosters_after(&membership, 1) == other);
        assert_eq!(membership.list_roster_conflicts()[0].version, RosterVersion(3));
    }
}
