//! Detectors over the shared corpus: how much of real events they hold back, by class.

use std::collections::BTreeMap;

use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_policy::detectors::{Detectors, Victims, findings_in};
use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::MispSchema;

/// What detectors add to what the events' own types and categories say.
#[test]
fn detectors_hold_back_little_of_real_events() {
    let Some(corpus) = cresset_test_support::find_test_data("corpus/misp") else { return };
    let files = cresset_test_support::files_under(&corpus);
    let mut before = 0;
    let mut added = BTreeMap::new();
    let mut classes = BTreeMap::new();
    for file in &files {
        for parsed in MispFormat.parse_all(&std::fs::read(file).unwrap()).unwrap_or_default() {
            let mut object = parsed.object;
            let told = |object: &CtiObject| {
                let mut told: BTreeMap<(IdentifierRole, String), usize> = BTreeMap::new();
                // Organisation-only units are never shared anyway.
                let travels = |unit: &Unit| unit.marking.groups.as_ref().is_none_or(|groups| !groups.is_empty());
                for unit in object.units.iter().filter(|unit| travels(unit)) {
                    let role = unit.marking.identifier_role.unwrap_or_default();
                    if role > IdentifierRole::Attacker {
                        *told.entry((role, unit.type_name.clone())).or_default() += 1;
                    }
                }
                told
            };
            before += object.units.len();
            let stated = told(&object);
            Detectors::default().examine_in(&MispSchema, &mut object).unwrap();
            for (what, count) in told(&object) {
                let more = count - stated.get(&what).copied().unwrap_or_default().min(count);
                if more > 0 {
                    *added.entry(what).or_insert(0) += more;
                }
            }
            for class in object.units.iter().flat_map(|unit| {
                findings_in(&MispSchema, &unit, unit.marking.identifier_role.unwrap_or_default(), &Victims::default())
                    .personal_data
            }) {
                *classes.entry(class).or_insert(0) += 1;
            }
        }
    }
    println!("{before} units; found besides what types say: {added:?}; classes of personal data: {classes:?}");
    let added: usize = added.values().sum();
    assert!(before > 700 && added * 100 <= before, "{added} of {before}");
}
