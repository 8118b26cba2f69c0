//! Files that are lost, repeated, late, damaged or foreign, and bridges that are killed.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;
use serde_json::{Value, json};

use super::spool::{FileInTransit, Spool};
use super::{TransfersScenario, deliver_files_until_probe_succeeds};
use crate::consortium::{self, BRIDGE, DEADLINE, MEMBER};
use crate::eventually::poll_until_some;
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

/// The transfer files that each fault has hit.
#[derive(Default)]
struct FaultyDeliveries {
    /// The number of all files, with or without a fault.
    file_count: usize,
    lost: Vec<FileInTransit>,
    repeated: Vec<FileInTransit>,
    late: Vec<FileInTransit>,
}

/// A file that the receiver must set aside.
struct BadFile {
    name: &'static str,
    bytes: Vec<u8>,
    /// A part of the cause that the receiver must give.
    cause: &'static str,
}

impl BadFile {
    /// Whether it is among the `set_aside` files of a transfer's status, with the right cause.
    fn is_listed_in(&self, set_aside: &[Value]) -> bool {
        let name = self.name;
        let entry = set_aside.iter().find(|entry| entry["file"] == format!("{name}.transfer.set-aside"));
        entry.and_then(|entry| entry["cause"].as_str()).is_some_and(|cause| cause.contains(self.cause))
    }
}

impl TransfersScenario<'_> {
    /// Loses, repeats and delays files on the bridge, and checks that the receiver reports the gaps and that a
    /// resend repairs them.
    pub(super) fn test_recovery_from_delivery_faults(&mut self, seed: u64) -> Result<()> {
        let deliveries = self.send_changes_with_faults(seed)?;
        self.test_gaps_are_reported(&deliveries)?;

        let expected = list_served_versions(self.west.hub(MEMBER))?;
        ensure!(list_served_versions(self.north.hub(BRIDGE))? != expected, "the lost files made no difference");
        self.resend_missing_files()?;

        // Deliver the lost files late. They must not restore old or withdrawn versions.
        for file in &deliveries.lost {
            self.bridge.deliver(file)?;
        }
        self.wait_for_missing_file_numbers(&BTreeSet::new())?;
        self.north.network.wait_until_synchronised()?;
        self.deliver_and_compare_served_objects(&expected)
    }

    /// Checks which files the receiver misses, before and after the late and repeated ones arrive.
    fn test_gaps_are_reported(&mut self, deliveries: &FaultyDeliveries) -> Result<()> {
        let FaultyDeliveries { file_count, lost, repeated, late } = deliveries;
        let lost_numbers = parse_file_numbers(lost)?;
        let repeated_numbers = parse_file_numbers(repeated)?;
        let late_numbers = parse_file_numbers(late)?;
        let has_enough_faults = lost_numbers.len() >= 3 && repeated_numbers.len() >= 3 && late_numbers.len() >= 3;
        ensure!(*file_count >= CHANGES && has_enough_faults, "only {file_count} files");
        self.story.print_text(&format!(
            "Of {file_count} files, {lost_numbers:?} are lost, {repeated_numbers:?} come twice and {late_numbers:?} late."
        ));

        // The late files close their gaps even in reverse order; those of the lost files remain.
        self.wait_for_missing_file_numbers(&(&lost_numbers | &late_numbers))?;
        for file in late.iter().chain(repeated).rev() {
            self.bridge.deliver(file)?;
        }
        self.wait_for_missing_file_numbers(&lost_numbers)?;
        self.story.print_quoted(&self.north.hub(BRIDGE).run_text(&["transfer", "status"])?);
        Ok(())
    }

    /// Has the sender run the command that the receiver's status suggests, and waits until no file is missing.
    fn resend_missing_files(&mut self) -> Result<()> {
        let status = consortium::fetch_incoming_transfer_status(self.north.hub(BRIDGE), self.west.name)?;
        let command = status["missing"][0]["resend"].as_str().context("the status names no command")?;
        self.west.hub(BRIDGE).run_cli(&Vec::from_iter(command.split(' ').skip(1)), &[0])?;
        deliver_files_until_probe_succeeds(&self.bridge, (&mut self.north.network, BRIDGE), "the resend", |hub| {
            Ok(list_missing_files(hub)?.is_empty().then_some(()))
        })
    }

    /// Checks that the receiving hubs serve the `expected` versions, and that their content has crossed the bridge unchanged.
    fn deliver_and_compare_served_objects(&mut self, expected: &ServedObjectVersions) -> Result<()> {
        let check_versions = |hub: Hub<'_>| {
            let served = list_served_versions(hub)?;
            ensure!(served == *expected, "it serves {served:?}, and Austria {expected:?}");
            Ok(Some(()))
        };
        deliver_files_until_probe_succeeds(
            &self.bridge,
            (&mut self.north.network, BRIDGE),
            "Austria's objects",
            check_versions,
        )?;
        deliver_files_until_probe_succeeds(
            &self.bridge,
            (&mut self.north.network, MEMBER),
            "Austria's objects",
            check_versions,
        )?;
        deliver_files_until_probe_succeeds(
            &self.air_gap,
            (&mut self.inside.network, MEMBER),
            "Austria's objects",
            check_versions,
        )?;

        self.check_content_crossed_unchanged(expected)?;
        self.story.print_text(&format!(
            "After the resend, all sides serve the same {} objects and versions.",
            expected.len()
        ));
        Ok(())
    }

    /// Checks that each changed event that is still `served` has the same content on both sides of the bridge.
    fn check_content_crossed_unchanged(&self, served: &ServedObjectVersions) -> Result<()> {
        for uuid in (0..CHANGES).map(|n| build_event(n, n).0).filter(|uuid| served.contains_key(uuid)) {
            let sent = self.west.hub(BRIDGE).fetch_object(&uuid)?.map(|shown| shown.native);
            let arrived = self.north.hub(MEMBER).fetch_object(&uuid)?.map(|shown| shown.native);
            ensure!(sent == arrived, "{sent:?} has arrived as {arrived:?}");
        }
        Ok(())
    }

    /// Publishes, revises and withdraws events in the western consortium, and carries the resulting files to the
    /// northern one. `seed` chooses which files are lost, repeated or late; these are returned.
    ///
    /// Each side's bridge, the hub that writes or reads the files, is killed once on the way.
    fn send_changes_with_faults(&mut self, seed: u64) -> Result<FaultyDeliveries> {
        let mut random = SeededRandom::new(seed);
        let faults = choose_faults(&mut random);
        let [kill_sender_at, kill_receiver_at] = KILLS;
        let mut changeable = Vec::new();
        let mut deliveries = FaultyDeliveries::default();
        let mut item_count = count_items_sent(self.west.hub(BRIDGE))?;

        for n in 0..CHANGES {
            // Make the next change. `changeable` tracks the events that may later be revised or withdrawn.
            let fault = faults.get(&n).copied();
            self.apply_change(n, fault, &mut changeable, &mut random)?;

            // Crash the sending bridge just after the new event has reached it.
            if n == kill_sender_at {
                self.west.wait_for_object(BRIDGE, &build_event(n, n).0)?;
                self.west.network.kill_hub(BRIDGE)?;
                self.west.network.start_stopped_hub(BRIDGE)?;
            }

            // Wait until the change is written, so that each gets a file of its own. Then deliver that file, or lose,
            // repeat or delay it.
            item_count = self.wait_for_more_sent_items(item_count)?;
            self.deliver_with_fault(fault, &mut deliveries)?;

            // Crash the receiving bridge just after a delivery.
            if n == kill_receiver_at {
                self.north.network.kill_hub(BRIDGE)?;
                self.north.network.start_stopped_hub(BRIDGE)?;
            }
        }
        Ok(deliveries)
    }

    /// Makes the `n`th change of the cycle. `changeable` lists the objects that may be revised or withdrawn.
    fn apply_change(
        &self,
        n: usize,
        fault: Option<FileDeliveryFault>,
        changeable: &mut Vec<usize>,
        random: &mut SeededRandom,
    ) -> Result<()> {
        match CYCLE[n % CYCLE.len()] {
            Change::Publish => {
                self.publish_version(n, n)?;
                // Never change a lost object again, so that only the resend can repair it.
                if fault != Some(FileDeliveryFault::Lost) {
                    changeable.push(n);
                }
            }
            Change::Revise => self.publish_version(*random.pick(changeable), n)?,
            Change::Withdraw => {
                let object = changeable.swap_remove(random.next_below(changeable.len() as u64) as usize);
                withdrawal::withdraw(self.west.hub(MEMBER), &build_event(object, n).0, "error", "a false positive")?;
            }
        }
        Ok(())
    }

    /// Waits until the bridge has sent more than `item_count` items, and returns the new count.
    fn wait_for_more_sent_items(&mut self, item_count: u64) -> Result<u64> {
        self.west.network.wait_for(BRIDGE, "the next file", DEADLINE, |hub| {
            let new_count = count_items_sent(hub)?;
            Ok((new_count > item_count).then_some(new_count))
        })
    }

    /// Takes the bridge's new files, and delivers or keeps them as `fault` requires.
    fn deliver_with_fault(&self, fault: Option<FileDeliveryFault>, deliveries: &mut FaultyDeliveries) -> Result<()> {
        for file in self.bridge.take_finished_files()? {
            deliveries.file_count += 1;
            match fault {
                None => self.bridge.deliver(&file)?,
                Some(FileDeliveryFault::Repeated) => {
                    self.bridge.deliver(&file)?;
                    deliveries.repeated.push(file);
                }
                Some(FileDeliveryFault::Lost) => deliveries.lost.push(file),
                Some(FileDeliveryFault::Late) => deliveries.late.push(file),
            }
        }
        Ok(())
    }

    fn publish_version(&self, object: usize, change: usize) -> Result<()> {
        let file = self.directory.join("change.json");
        std::fs::write(&file, build_event(object, change).1.to_string())?;
        self.west.hub(MEMBER).publish(&file, &["--lane", "urgent"]).map(drop)
    }

    /// Waits until the north's bridge has read all that was delivered, and misses exactly these files.
    fn wait_for_missing_file_numbers(&mut self, expected: &BTreeSet<u64>) -> Result<()> {
        self.north.network.wait_for(BRIDGE, "the gaps", DEADLINE, |hub| {
            if !self.bridge.is_drained()? {
                return Ok(None);
            }
            let shown = list_missing_files(hub)?;
            ensure!(shown == *expected, "it misses {shown:?}, and not {expected:?}");
            Ok(Some(()))
        })
    }

    /// Checks that bad files are set aside. Uses the isolated hub, whose clock can jump without affecting a peer.
    pub(super) fn test_bad_files_are_set_aside(&mut self, clock: Option<&ShiftedClock>) -> Result<()> {
        let Some(clock) = clock else { return skip::report_skip_or_fail("setting files aside", "a C compiler", "cc") };
        let uuid = build_event(CHANGES, CHANGES).0;

        // One event makes a file on each route. The bridge's file is foreign to the isolated hub.
        self.inside
            .network
            .wait_for(MEMBER, "the last import", DEADLINE, |_| Ok(self.air_gap.is_drained()?.then_some(())))?;
        self.publish_version(CHANGES, CHANGES)?;
        let sound = wait_for_and_take_files(&self.air_gap);
        let foreign = wait_for_and_take_files(&self.bridge);
        let sound = sound?;
        self.test_bad_files_change_nothing(clock, &build_bad_files(&sound[0], &foreign?[0]))?;

        for file in &sound {
            self.air_gap.deliver(file)?;
        }
        deliver_files_until_probe_succeeds(
            &self.air_gap,
            (&mut self.inside.network, MEMBER),
            "the sound file",
            |hub| hub.fetch_object(&uuid),
        )?;
        self.story.print_text("They have no effect, and a valid file is imported afterwards.");
        Ok(())
    }

    /// Delivers bad files to the isolated hub, and checks that it sets them aside and is otherwise unchanged.
    fn test_bad_files_change_nothing(&mut self, clock: &ShiftedClock, bad_files: &[BadFile; 3]) -> Result<()> {
        let hub = self.inside.hub(MEMBER);
        let before = read_import_state(hub)?;
        for BadFile { name, bytes, .. } in bad_files {
            self.air_gap.deliver(&FileInTransit { name: format!("{name}.transfer"), bytes: bytes.clone() })?;
        }

        // A file that ends too soon may still be arriving, so it goes last.
        let [invalid_patience_s, truncated_patience_s] = PATIENCE_S;
        self.advance_clock_and_await_rejection(clock, invalid_patience_s, &bad_files[..2])?;
        self.advance_clock_and_await_rejection(clock, truncated_patience_s, bad_files)?;
        self.story.print_quoted(&hub.run_text(&["transfer", "status"])?);

        let after = read_import_state(hub)?;
        ensure!(after == before, "they changed {before:?} to {after:?}");
        Ok(())
    }

    /// Advances the isolated hub's clock by `seconds`, and waits until it has set aside exactly the `expected` files.
    fn advance_clock_and_await_rejection(
        &mut self,
        clock: &ShiftedClock,
        seconds: i64,
        expected: &[BadFile],
    ) -> Result<()> {
        self.inside.network.wait_for(MEMBER, "the files to be read", DEADLINE, |hub| {
            Ok((consortium::fetch_incoming_transfer_status(hub, "west")?["target"]["backlog"] != 0).then_some(()))
        })?;

        clock.set_to(clock.now()? + seconds)?;
        self.inside.network.wait_for(MEMBER, "files to be set aside", DEADLINE, |hub| {
            let status = consortium::fetch_incoming_transfer_status(hub, "west")?;
            let entries = status["set_aside"].as_array().context("no list of files")?;
            let has_all = expected.iter().all(|file| file.is_listed_in(entries));
            ensure!(entries.len() == expected.len() && has_all, "these are: {entries:?}");
            Ok(Some(()))
        })
    }
}

/// What an import can change at a hub: its objects, and the transfer's totals, last file and gaps.
fn read_import_state(hub: Hub<'_>) -> Result<(ServedObjectVersions, Value, Value, Value)> {
    let status = consortium::fetch_incoming_transfer_status(hub, "west")?;
    Ok((list_served_versions(hub)?, status["totals"].clone(), status["last_file"].clone(), status["missing"].clone()))
}

fn wait_for_and_take_files(spool: &Spool) -> Result<Vec<FileInTransit>> {
    poll_until_some("a file", DEADLINE, || {
        let files = spool.take_finished_files()?;
        Ok((!files.is_empty()).then_some(files))
    })
}

/// Returns a damaged, a foreign and a truncated file, in this order.
fn build_bad_files(sound: &FileInTransit, foreign: &FileInTransit) -> [BadFile; 3] {
    let middle = sound.bytes.len() / 2;
    let mut damaged = sound.bytes.clone();
    damaged[middle] ^= 1;

    [
        BadFile { name: "damaged", bytes: damaged, cause: "is damaged: segment" },
        BadFile {
            name: "foreign",
            bytes: foreign.bytes.clone(),
            cause: "does not belong to this import: it is encrypted to the key",
        },
        BadFile { name: "truncated", bytes: sound.bytes[..middle].to_vec(), cause: "ends too soon" },
    ]
}

/// Assigns each fault to one change of each kind, which is about a tenth of the files.
fn choose_faults(random: &mut SeededRandom) -> BTreeMap<usize, FileDeliveryFault> {
    let mut faults = BTreeMap::new();
    for change in [Change::Publish, Change::Revise, Change::Withdraw] {
        let mut free =
            Vec::from_iter((0..CHANGES - 1).filter(|n| CYCLE[n % CYCLE.len()] == change && !KILLS.contains(n)));
        for fault in [FileDeliveryFault::Lost, FileDeliveryFault::Repeated, FileDeliveryFault::Late] {
            faults.insert(free.swap_remove(random.next_below(free.len() as u64) as usize), fault);
        }
    }
    faults
}

/// The UUID and content of event `object` after `change`.
fn build_event(object: usize, change: usize) -> (String, Value) {
    let (uuid, mut event) = fixture::small(&format!("astray {object}"));
    let time = json!((1_790_000_000 + change).to_string());
    event["Event"]["timestamp"] = time.clone();
    event["Event"]["Attribute"][0]["timestamp"] = time;
    event["Event"]["Attribute"][0]["value"] = json!(format!("change-{change}.example.org"));
    (uuid, event)
}

fn parse_file_numbers(parcels: &[FileInTransit]) -> Result<BTreeSet<u64>> {
    parcels.iter().map(FileInTransit::parse_sequence_number).collect()
}

/// Objects and withdrawals that the west's bridge has written into files.
fn count_items_sent(bridge: Hub<'_>) -> Result<u64> {
    let status = consortium::fetch_outgoing_transfer_status(bridge, "north")?;
    ["sent", "withdrawn"].iter().map(|count| status[count].as_u64().context("the status has no count")).sum()
}

/// The numbers of the files that a hub misses.
fn list_missing_files(hub: Hub<'_>) -> Result<BTreeSet<u64>> {
    let status = consortium::fetch_incoming_transfer_status(hub, "west")?;
    let gaps: Option<Vec<(u64, u64)>> = serde_json::from_value(status["missing"][0]["gaps"].clone())?;
    Ok(gaps.into_iter().flatten().flat_map(|(first, last)| first..=last).collect())
}

fn list_served_versions(hub: Hub<'_>) -> Result<ServedObjectVersions> {
    Ok(hub.list_newest_objects()?.into_iter().map(|object| (object.uuid, object.version)).collect())
}
