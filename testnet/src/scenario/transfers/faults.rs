//! Files that are lost, repeated, late, damaged or foreign, and bridges that are killed.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;
use serde_json::{Value, json};

use super::spool::FileInTransit;
use super::{TransfersScenario, carry_until};
use crate::consortium::{self, BRIDGE, DEADLINE, MEMBER};
use crate::eventually::eventually;
use crate::hub::Hub;
use crate::preload::ShiftedClock;
use crate::{fixture, skip, withdrawal};

/// Each change makes a file. The last one always arrives: only a later file shows a gap.
const CHANGES: usize = 31;
const CYCLE: [Change; 5] = [Change::Publish, Change::Publish, Change::Revise, Change::Publish, Change::Withdraw];
/// The changes during which the sender and the receiver are killed.
const KILLS: [usize; 2] = [10, 20];
/// After how many seconds a receiver gives up on a file that does not verify, and on one that ends too soon.
const PATIENCE_S: [i64; 2] = [11, 601];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Publish,
    Revise,
    Withdraw,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileDeliveryFault {
    Lost,
    Repeated,
    Late,
}

/// The version of each object that a hub serves, by UUID.
type ServedObjectVersions = BTreeMap<String, u64>;

impl TransfersScenario<'_> {
    pub(super) fn inject_delivery_faults(&mut self, seed: u64) -> Result<()> {
        let mut random = SeededRandom::new(seed);
        let faults = choose_faults(&mut random);
        let mut changeable = Vec::new();
        let mut lost = Vec::new();
        let mut repeated = Vec::new();
        let mut late = Vec::new();
        let mut files = 0;
        let mut items = items_sent(self.west.hub(BRIDGE))?;
        for n in 0..CHANGES {
            let fault = faults.get(&n).copied();
            match CYCLE[n % CYCLE.len()] {
                Change::Publish => {
                    self.publish_version(n, n)?;
                    // Never change a lost object again, so that only the resend can repair it.
                    changeable.extend((fault != Some(FileDeliveryFault::Lost)).then_some(n));
                }
                Change::Revise => self.publish_version(*random.pick(&changeable), n)?,
                Change::Withdraw => {
                    let object = changeable.swap_remove(random.below(changeable.len() as u64) as usize);
                    withdrawal::withdraw(self.west.hub(MEMBER), &event(object, n).0, "error", "a false positive")?;
                }
            }
            if n == KILLS[0] {
                self.west.arrives(BRIDGE, &event(n, n).0)?;
                self.west.network.kill(BRIDGE)?;
                self.west.network.restart(BRIDGE)?;
            }
            let before = items;
            items = self.west.network.wait(BRIDGE, "the next file", DEADLINE, |hub| {
                Ok(Some(items_sent(hub)?).filter(|items| *items > before))
            })?;
            for parcel in self.bridge.collect()? {
                files += 1;
                if fault.is_none_or(|fault| fault == FileDeliveryFault::Repeated) {
                    self.bridge.deliver(&parcel)?;
                }
                match fault {
                    Some(FileDeliveryFault::Lost) => lost.push(parcel),
                    Some(FileDeliveryFault::Repeated) => repeated.push(parcel),
                    Some(FileDeliveryFault::Late) => late.push(parcel),
                    None => {}
                }
            }
            if n == KILLS[1] {
                self.north.network.kill(BRIDGE)?;
                self.north.network.restart(BRIDGE)?;
            }
        }
        let gone = numbers(&lost)?;
        let again = numbers(&repeated)?;
        let behind = numbers(&late)?;
        ensure!(files >= CHANGES && [&gone, &again, &behind].iter().all(|some| some.len() >= 3), "only {files} files");
        self.story.say(&format!("Of {files} files, {gone:?} are lost, {again:?} come twice and {behind:?} late."));

        self.wait_for_gaps(&(&gone | &behind))?;
        for parcel in late.iter().chain(&repeated).rev() {
            self.bridge.deliver(parcel)?;
        }
        self.wait_for_gaps(&gone)?;
        self.story.quote(&self.north.hub(BRIDGE).text(&["transfer", "status"])?);
        let truth = holdings(self.west.hub(MEMBER))?;
        ensure!(holdings(self.north.hub(BRIDGE))? != truth, "the lost files made no difference");

        let status = consortium::incoming(self.north.hub(BRIDGE), self.west.name)?;
        let command = status["missing"][0]["resend"].as_str().context("the status names no command")?;
        self.west.hub(BRIDGE).run(&Vec::from_iter(command.split(' ').skip(1)), &[0])?;
        carry_until(&self.bridge, (&mut self.north.network, BRIDGE), "the resend", |hub| {
            Ok(gaps(hub)?.is_empty().then_some(()))
        })?;
        // Deliver the lost files late. They must not restore old or withdrawn versions.
        lost.iter().try_for_each(|parcel| self.bridge.deliver(parcel))?;
        self.wait_for_gaps(&BTreeSet::new())?;
        self.north.network.wait_until_equal()?;

        let equal = |hub: Hub<'_>| {
            let held = holdings(hub)?;
            ensure!(held == truth, "it serves {held:?}, and Austria {truth:?}");
            Ok(Some(()))
        };
        carry_until(&self.bridge, (&mut self.north.network, BRIDGE), "Austria's objects", equal)?;
        carry_until(&self.bridge, (&mut self.north.network, MEMBER), "Austria's objects", equal)?;
        carry_until(&self.air_gap, (&mut self.inside.network, MEMBER), "Austria's objects", equal)?;
        for uuid in (0..CHANGES).map(|n| event(n, n).0).filter(|uuid| truth.contains_key(uuid)) {
            let content = |hub: Hub<'_>| hub.show(&uuid).map(|shown| shown.map(|shown| shown.native));
            let sent = content(self.west.hub(BRIDGE))?;
            let arrived = content(self.north.hub(MEMBER))?;
            ensure!(sent == arrived, "{sent:?} has arrived as {arrived:?}");
        }
        self.story.say(&format!("After the resend, all sides serve the same {} objects and versions.", truth.len()));
        Ok(())
    }

    fn publish_version(&self, object: usize, change: usize) -> Result<()> {
        let file = self.directory.join("change.json");
        std::fs::write(&file, event(object, change).1.to_string())?;
        self.west.hub(MEMBER).publish(&file, &["--lane", "urgent"]).map(drop)
    }

    /// Waits until the north's bridge has read all that was delivered, and misses exactly these files.
    fn wait_for_gaps(&mut self, expected: &BTreeSet<u64>) -> Result<()> {
        self.north.network.wait(BRIDGE, "the gaps", DEADLINE, |hub| {
            if !self.bridge.is_drained()? {
                return Ok(None);
            }
            let shown = gaps(hub)?;
            ensure!(shown == *expected, "it misses {shown:?}, and not {expected:?}");
            Ok(Some(()))
        })
    }

    /// Checks that bad files are set aside. Uses the isolated hub, whose clock can jump without affecting a peer.
    pub(super) fn set_aside(&mut self, clock: Option<&ShiftedClock>) -> Result<()> {
        let Some(clock) = clock else { return skip::skip("setting files aside", "a C compiler", "cc") };
        let hub = self.inside.hub(MEMBER);
        let uuid = event(CHANGES, CHANGES).0;
        let state = || -> Result<_> {
            let status = consortium::incoming(hub, "west")?;
            Ok((holdings(hub)?, status["totals"].clone(), status["last_file"].clone(), status["missing"].clone()))
        };
        self.inside
            .network
            .wait(MEMBER, "the last import", DEADLINE, |_| Ok(self.air_gap.is_drained()?.then_some(())))?;
        self.publish_version(CHANGES, CHANGES)?;
        let [sound, foreign] = [&self.air_gap, &self.bridge]
            .map(|spool| eventually("a file", DEADLINE, || Ok(Some(spool.collect()?).filter(|some| !some.is_empty()))));
        let sound = sound?;
        let foreign = foreign?;
        let before = state()?;
        let mut damaged = sound[0].bytes.clone();
        let mut truncated = sound[0].bytes.clone();
        damaged[truncated.len() / 2] ^= 1;
        truncated.truncate(damaged.len() / 2);
        let bad = [
            ("damaged", damaged, "is damaged: segment"),
            ("foreign", foreign[0].bytes.clone(), "does not belong to this import: it is encrypted to the key"),
            ("truncated", truncated, "ends too soon"),
        ];
        for (name, bytes, _) in &bad {
            self.air_gap.deliver(&FileInTransit { name: format!("{name}.transfer"), bytes: bytes.clone() })?;
        }
        // A file that ends too soon may still be arriving, so it goes last.
        for (seconds, count) in PATIENCE_S.into_iter().zip([2, 3]) {
            self.inside.network.wait(MEMBER, "the files to be read", DEADLINE, |hub| {
                Ok((consortium::incoming(hub, "west")?["target"]["backlog"] != 0).then_some(()))
            })?;
            clock.set_to(clock.now()? + seconds)?;
            self.inside.network.wait(MEMBER, "files to be set aside", DEADLINE, |hub| {
                let status = consortium::incoming(hub, "west")?;
                let aside = status["set_aside"].as_array().context("no list of files")?;
                let is_aside = |(name, _, cause): &(&str, Vec<u8>, &str)| {
                    let file = aside.iter().find(|file| file["file"] == format!("{name}.transfer.set-aside"));
                    file.and_then(|file| file["cause"].as_str()).is_some_and(|said| said.contains(cause))
                };
                ensure!(aside.len() == count && bad[..count].iter().all(is_aside), "these are: {aside:?}");
                Ok(Some(()))
            })?;
        }
        self.story.quote(&hub.text(&["transfer", "status"])?);
        let after = state()?;
        ensure!(after == before, "they changed {before:?} to {after:?}");
        sound.iter().try_for_each(|parcel| self.air_gap.deliver(parcel))?;
        carry_until(&self.air_gap, (&mut self.inside.network, MEMBER), "the sound file", |hub| hub.show(&uuid))?;
        self.story.say("They have no effect, and a valid file is imported afterwards.");
        Ok(())
    }
}

/// Assigns each fault to one change of each kind, which is about a tenth of the files.
fn choose_faults(random: &mut SeededRandom) -> BTreeMap<usize, FileDeliveryFault> {
    let mut faults = BTreeMap::new();
    for change in [Change::Publish, Change::Revise, Change::Withdraw] {
        let mut free =
            Vec::from_iter((0..CHANGES - 1).filter(|n| CYCLE[n % CYCLE.len()] == change && !KILLS.contains(n)));
        for fault in [FileDeliveryFault::Lost, FileDeliveryFault::Repeated, FileDeliveryFault::Late] {
            faults.insert(free.swap_remove(random.below(free.len() as u64) as usize), fault);
        }
    }
    faults
}

/// The UUID and content of event `object` after `change`.
fn event(object: usize, change: usize) -> (String, Value) {
    let (uuid, mut event) = fixture::small(&format!("astray {object}"));
    let time = json!((1_790_000_000 + change).to_string());
    event["Event"]["timestamp"] = time.clone();
    event["Event"]["Attribute"][0]["timestamp"] = time;
    event["Event"]["Attribute"][0]["value"] = json!(format!("change-{change}.example.org"));
    (uuid, event)
}

fn numbers(parcels: &[FileInTransit]) -> Result<BTreeSet<u64>> {
    parcels.iter().map(FileInTransit::number).collect()
}

/// Objects and withdrawals that the west's bridge has written into files.
fn items_sent(bridge: Hub<'_>) -> Result<u64> {
    let status = consortium::outgoing(bridge, "north")?;
    ["sent", "withdrawn"].iter().map(|count| status[count].as_u64().context("the status has no count")).sum()
}

/// The numbers of the files that a hub misses.
fn gaps(hub: Hub<'_>) -> Result<BTreeSet<u64>> {
    let status = consortium::incoming(hub, "west")?;
    let gaps: Option<Vec<(u64, u64)>> = serde_json::from_value(status["missing"][0]["gaps"].clone())?;
    Ok(gaps.into_iter().flatten().flat_map(|(first, last)| first..=last).collect())
}

fn holdings(hub: Hub<'_>) -> Result<ServedObjectVersions> {
    Ok(hub.list()?.into_iter().map(|object| (object.uuid, object.version)).collect())
}
