use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::MispSchema;

use super::*;
use crate::bundle::{Layer, PolicyBundle};
use crate::engine::Engine;
use crate::plan::tests::{EE, attribute, event, object, origin, plan, recipients, stated, to_lu_and_group};
use crate::plan::{Addressing, ReleaseOrigin, plan_release_in};

const NATIVE: [u8; 32] = [0; 32];

fn file() -> PlanFile {
    let objects = vec![PlannedObject::new(&plan(&event(), &to_lu_and_group()), &NATIVE, [6; 32])];
    PlanFile::new(HubId([1; 16]), UnixSeconds(9), (RosterVersion(3), RosterDigest([3; 32])), objects)
}

#[test]
fn a_file_comes_back_as_it_was_written() {
    let file = file();
    let read = PlanFile::from_bytes(&file.to_bytes().unwrap()).unwrap();
    assert_eq!((read.digest(), &read), (file.digest(), &file));
    let names: Vec<&str> = read.objects[0].unit_names().map(|name| name.type_name.as_str()).collect();
    assert_eq!(names, ["event", "ip-dst", "ip-dst", "ip-dst", "ip-dst", "ip-dst", "ip-dst", "ip-dst"]);
}

/// Callers must be able to check a plan's expanded size before rendering it.
#[test]
fn a_short_file_says_how_much_it_comes_to() {
    let mut file = file();
    file.objects[0].names_of_units.last_mut().unwrap().count += 1_000_000;
    file.objects[0].table.units.last_mut().unwrap().count += 1_000_000;
    let bytes = file.to_bytes().unwrap();
    assert!(bytes.len() < 20 << 10);
    assert_eq!(PlanFile::from_bytes(&bytes).unwrap().answers(), 3 * 1_000_008);
}

#[test]
fn a_plan_holds_while_nothing_but_the_clock_changes() {
    let later = ReleaseOrigin { now: UnixSeconds(origin().now.0 + 3_600), ..origin() };
    let engine = Engine::baseline().unwrap();
    let now = plan_release_in(&MispSchema, &engine, &event(), &recipients(), &to_lu_and_group(), &later).unwrap();
    assert_eq!(file().objects[0].compare(&now, &NATIVE), Ok(()));
}

#[test]
fn what_changed_is_named() {
    let then = &file().objects[0];
    let baseline = Engine::baseline().unwrap();
    let now = |engine: &Engine, hubs: &[crate::plan::Recipient], addressing: &Addressing| {
        then.compare(&plan_release_in(&MispSchema, engine, &event(), hubs, addressing, &origin()).unwrap(), &NATIVE)
    };
    assert_eq!(then.compare(&plan(&event(), &to_lu_and_group()), &[1; 32]), Err(StalePlanError::Document));
    let green = Marking::new(Tlp::Green);
    let other = object(green.clone(), vec![attribute(green)]);
    assert_eq!(then.compare(&plan(&other, &to_lu_and_group()), &NATIVE), Err(StalePlanError::Document));

    let rule =
        r#"@id("x") @words("x") forbid (principal, action == Action::"release", resource) when { resource.expired };"#;
    let national = PolicyBundle::overlay("national", 1, Layer::National, rule);
    let engine = Engine::with_bundles(&[PolicyBundle::baseline(), national]).unwrap();
    assert_eq!(now(&engine, &recipients(), &to_lu_and_group()), Err(StalePlanError::Policy));

    let mut hubs = recipients();
    hubs.iter_mut().filter(|hub| hub.hub == EE).for_each(|hub| hub.status = HubStatus::Suspended);
    let changed = now(&baseline, &hubs, &to_lu_and_group()).unwrap_err();
    assert_eq!(changed, StalePlanError::Hubs(BTreeSet::from([Country::parse("EE").unwrap()])));
    assert!(changed.to_string().ends_with(": EE"), "{changed}");
}

/// What an embargo held when the plan was made must not go because time has passed.
#[test]
fn the_end_of_an_embargo_widens_no_plan() {
    let until = UnixSeconds(origin().now.0 + 60);
    let green = Marking::new(Tlp::Green);
    let embargoed = object(
        green.clone(),
        vec![attribute(stated(HandlingRules { not_before: Some(until), ..HandlingRules::new(Tlp::Green) }))],
    );
    let then = PlannedObject::new(&plan(&embargoed, &Addressing::default()), &NATIVE, [6; 32]);
    let later = ReleaseOrigin { now: until, ..origin() };
    let engine = Engine::baseline().unwrap();
    let now = plan_release_in(&MispSchema, &engine, &embargoed, &recipients(), &Addressing::default(), &later).unwrap();
    assert_eq!(then.compare(&now, &NATIVE), Err(StalePlanError::Decisions));
}

#[test]
fn a_file_that_contradicts_itself_is_refused() {
    let check = |change: &dyn Fn(&mut PlanFile)| {
        let mut file = file();
        change(&mut file);
        PlanFile::from_bytes(&file.to_bytes().unwrap()).unwrap_err()
    };
    assert_eq!(check(&|f| f.layout = 2), PlanFileError::Layout(2));
    let inconsistent = |error| matches!(error, PlanFileError::Inconsistent(_));
    assert!(inconsistent(check(&|f| f.objects[0].names.clear())));
    assert!(inconsistent(check(&|f| f.objects[0].names_of_units[0].count = 9)));
    assert!(inconsistent(check(&|f| f.objects[0].table.situation.now = UnixSeconds(1))));
    assert!(matches!(check(&|f| f.objects[0].table.decisions.truncate(1)), PlanFileError::Table(_)));
    assert!(matches!(PlanFile::from_bytes(b"a plan"), Err(PlanFileError::Codec(_))));
}

#[test]
fn overrides_travel_as_an_extension_of_record_and_plan() {
    let overrides = Overrides { label: Some(Tlp::Green), distribution: Some((1, 2)), ..Overrides::default() };
    let mut file = file();
    let table = &file.objects[0].table;
    let record = table.to_record(Some(overrides.into())).unwrap();
    assert_eq!((&ReleaseAudit::from_bytes(&record).unwrap(), Overrides::of_record(&record)), (table, Some(overrides)));
    assert_eq!(Overrides::of_record(&table.to_bytes().unwrap()), None);

    (file.objects[0].overrides, file.media_type) = (Some(overrides), Some("application/example".to_owned()));
    assert_eq!(PlanFile::from_bytes(&file.to_bytes().unwrap()).unwrap(), file);
    file.objects[0].overrides = Some(Overrides { user: Some(1_001), ..overrides });
    let error = PlanFile::from_bytes(&file.to_bytes().unwrap()).unwrap_err();
    assert!(matches!(error, PlanFileError::Inconsistent(reason) if reason.contains("user id")));
}
