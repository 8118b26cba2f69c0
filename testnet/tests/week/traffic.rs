//! What happens in the week: who publishes what, and when the policy changes.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_policy::{Addressing, Lane, Layer, PolicyBundle};
use cresset_protocol::ids::{ConsortiumId, Country, HubId, ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};

use crate::consortium::Consortium;
use crate::hub::Hub;

/// When the week begins, in POSIX seconds.
pub(crate) const MONDAY: u64 = 1_797_206_400;
pub(crate) const COUNTRIES: [&str; 10] = ["AT", "BE", "CH", "CZ", "DE", "EE", "FI", "FR", "LU", "PL"];
/// What each hub publishes a day.
const OBJECTS: u64 = 4;
const UNITS_MAX: usize = 12;

/// Two versions of what the consortium agreed on.
const AGREED: [&str; 2] = [
    r#"@id("clear-everywhere") @clause("5.2") @words("TLP:CLEAR may be carried by every member")
    permit (principal, action == Action::"relay", resource) when { resource.tlp == "CLEAR" };"#,
    r#"@id("no-amber-outside-the-eu") @clause("5.3") @words("TLP:AMBER stays in the Union")
    forbid (principal, action == Action::"release", resource)
    when { resource.tlp == "AMBER" && principal.jurisdiction == "CH" };"#,
];
/// Two versions of a national law.
const NATIONAL: [&str; 2] = [
    r#"@id("no-passive-data-abroad") @words("PAP:RED stays here")
    forbid (principal, action == Action::"release", resource) when { resource.pap == "RED" };"#,
    r#"@id("quiet-hours") @words("only alerts in the first hour of Friday")
    forbid (principal, action == Action::"release", resource)
    when { context.lane != "urgent" && context.now > 1797552000 && context.now < 1797555600 };"#,
];

/// SplitMix64.
pub(crate) struct WeekRng(u64);

impl WeekRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn one_in(&mut self, of: usize) -> bool {
        self.below(of) == 0
    }
}

/// The results of the simulated week.
pub(crate) struct Week {
    pub(crate) consortium: ConsortiumId,
    /// A bundle of each hub.
    pub(crate) exports: Vec<PathBuf>,
    pub(crate) releases: u64,
    pub(crate) policy_leaves: usize,
    _directory: tempfile::TempDir,
}

impl Week {
    pub(crate) fn live(seed: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut dice = WeekRng::new(seed);
        let time = Arc::new(AtomicU64::new(MONDAY));
        let mut consortium = Consortium::found(directory.path());
        let found = |n| Hub::found(n, directory.path(), consortium.id, time.clone());
        let mut hubs: Vec<Hub> = (0..COUNTRIES.len()).map(found).collect();
        consortium.change(UnixSeconds(MONDAY), |body| body.hubs = hubs.iter().map(|hub| hub.entry.clone()).collect());
        hubs.iter_mut().for_each(|hub| hub.decide_under(None));
        let mut agreed = None;
        let mut releases = 0;
        let mut policy_leaves = hubs.len();
        for day in 0..7 {
            let morning = MONDAY + day * SECONDS_PER_DAY;
            time.store(morning, Ordering::Relaxed);
            let concerned = match day {
                // The officers sign another bundle, and every hub follows.
                1 | 4 => {
                    let version = if day == 1 { 1 } else { 2 };
                    let text = AGREED[version as usize - 1];
                    let bundle = PolicyBundle::overlay("agreement", version, Layer::Consortium, text);
                    consortium.change(UnixSeconds(morning), |body| body.policy = Some(bundle.digest()));
                    agreed = Some(bundle);
                    0..hubs.len()
                }
                // Two hubs adopt a national bundle; one of them then updates it and rolls back.
                2 | 3 | 5 => {
                    let version = if day == 3 { 2 } else { 1 };
                    let text = NATIONAL[version as usize - 1];
                    let bundle = PolicyBundle::overlay("law", version, Layer::National, text);
                    let concerned = if day == 2 { 0..2 } else { 0..1 };
                    hubs[concerned.clone()].iter_mut().for_each(|hub| hub.national = Some(bundle.clone()));
                    concerned
                }
                _ => 0..0,
            };
            policy_leaves += concerned.len();
            hubs[concerned].iter_mut().for_each(|hub| hub.decide_under(agreed.as_ref()));
            let roster = consortium.chain.current();
            for round in 0..OBJECTS {
                for (n, hub) in hubs.iter().enumerate() {
                    time.fetch_add(dice.below(600) as u64, Ordering::Relaxed);
                    let number = (day * OBJECTS + round) * COUNTRIES.len() as u64 + n as u64;
                    let object = object(&mut dice, number);
                    let lane = if dice.one_in(8) { Lane::Urgent } else { Lane::Normal };
                    hub.publish(&object, &addressing(&mut dice, &hub.entry.id), lane, &roster);
                    releases += 1;
                }
            }
        }
        let export = |(n, hub): (usize, &Hub)| hub.export(directory.path().join(format!("export-{n}")), &consortium);
        let exports = hubs.iter().enumerate().map(export).collect();
        Self { consortium: consortium.id, exports, releases, policy_leaves, _directory: directory }
    }
}

fn object(dice: &mut WeekRng, number: u64) -> CtiObject {
    let mut uuid = [0x40; 16];
    uuid[..8].copy_from_slice(&number.to_be_bytes());
    let unit =
        |kind, marking| Unit { kind, type_name: "ip-dst".to_owned(), uuid: None, marking, attributes: Vec::new() };
    let container = marking(dice, true);
    let mut units = vec![unit(UnitKind::Container, container.clone())];
    for _ in 0..dice.below(UNITS_MAX) {
        units.push(unit(UnitKind::Attribute, container.merge(&marking(dice, false))));
    }
    CtiObject {
        uuid: ObjectUuid(uuid),
        version: ObjectVersion(1),
        media_type: "application/vnd.misp.event+json".to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: container,
        units: units.into(),
        native_digest: [2; 32],
    }
}

fn marking(dice: &mut WeekRng, of_container: bool) -> Marking {
    let tlp = if of_container { [Tlp::Clear, Tlp::Green][dice.below(2)] } else { Tlp::ALL[dice.below(Tlp::ALL.len())] };
    let country = Country::parse(COUNTRIES[dice.below(COUNTRIES.len())]).unwrap();
    let handling = HandlingRules {
        pap: if dice.one_in(6) { Pap::Red } else { Pap::Amber },
        not_releasable_to: (!of_container && dice.one_in(5)).then_some(country).into_iter().collect(),
        not_before: (!of_container && dice.one_in(9))
            .then(|| UnixSeconds(MONDAY + dice.below(7) as u64 * SECONDS_PER_DAY)),
        ..HandlingRules::new(tlp)
    };
    Marking::stated(handling).unwrap()
}

fn addressing(dice: &mut WeekRng, own: &HubId) -> Addressing {
    let named = (0..dice.below(4)).map(|_| HubId([dice.below(COUNTRIES.len()) as u8 + 1; 16]));
    let to = named.filter(|hub| hub != own).collect();
    Addressing { to, only: dice.one_in(6), ..Addressing::default() }
}
