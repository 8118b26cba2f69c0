//! Withdrawals, corrections and erasures, also across a restore of the bridge.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{BridgedScenario, NEAR};
use crate::consortium::{self, BRIDGE, DEADLINE, MEMBER};
use crate::eventually::poll_until_some;
use crate::withdrawal::withdraw;
use crate::{disk, fixture};

const CLASSES: [&str; 4] = ["error", "personal-data", "source-protection", "legal-order"];

impl BridgedScenario<'_> {
    pub(super) fn test_withdrawals_cross(&mut self) -> Result<()> {
        let owner = self.west.hub(MEMBER);
        let uuids = self.publish_and_track_events(owner, &CLASSES.map(|class| fixture::small(class).1))?;
        let northern = self.publish_small_event(self.north.hub(MEMBER), "northern")?;
        self.publish_across_bridge(MEMBER, "stays")?;
        self.west.wait_for_object(NEAR, &northern)?;
        self.wait_for_matching_event_versions()?;

        withdraw(self.north.hub(MEMBER), &northern, "error", "exercise")?;
        uuids.iter().zip(CLASSES).try_for_each(|(uuid, class)| withdraw(owner, uuid, class, "exercise"))?;
        uuids.iter().zip(CLASSES).try_for_each(|(uuid, class)| self.wait_for_withdrawal(uuid, class))?;
        self.west.wait_for_withdrawal(&northern)
    }

    /// Rectifies one mailbox and erases another, and checks that the far hub gets the corrected version each time.
    pub(super) fn test_corrections_cross(&mut self) -> Result<()> {
        let wrong = "wrnog@post.example";
        let right = "right@post.example";
        let erased = "gone@post.example";
        let kept = "kept@post.example";

        let owner = self.west.hub(MEMBER);
        let events = [1, 2, 3].map(|n| build_event_with_mailboxes(&format!("corrected {n}"), &[wrong, erased, kept]));
        let uuids = self.publish_and_track_events(owner, &events)?;
        self.wait_for_matching_event_versions()?;

        let rectify: &[&str] = &["subject", "rectify", wrong, "--to", right, "--yes"];
        let erase: &[&str] = &["subject", "erase", erased, "--republish", "--yes"];
        for (command, gone) in [(rectify, wrong), (erase, erased)] {
            self.run_correction_with_releases_stopped(command, &uuids)?;
            for uuid in &uuids {
                let far = self.north.wait_for_object(MEMBER, uuid)?.native.to_string();
                ensure!(far.contains(right) && far.contains(kept) && !far.contains(gone), "the far hub serves {far}");
            }
        }
        Ok(())
    }

    /// Runs a correcting command with releases stopped, so that the withdrawals cross before the corrected versions.
    fn run_correction_with_releases_stopped(&mut self, command: &[&str], uuids: &[String]) -> Result<()> {
        self.stop_releases()?;
        self.west.hub(MEMBER).run_text(command)?;
        uuids.iter().try_for_each(|uuid| self.north.wait_for_withdrawal(uuid))?;
        self.start_releases()
    }

    pub(super) fn test_false_positive_warnings(&mut self) -> Result<()> {
        let uuid = self.publish_across_bridge(MEMBER, "disputed")?;
        let reporters = [
            (self.north.hub(MEMBER), Some("cannot reach the object's author")),
            (self.north.hub(BRIDGE), Some("cannot reach the object's author")),
            (self.west.hub(MEMBER), Some("`north` may have this object and is not told")),
            (self.west.hub(NEAR), None),
        ];

        for (hub, expected) in reporters {
            let sent: Value = hub.run_json(&["alert", "false-positive", &uuid, "--text", "Shared hosting"])?;
            let warnings = sent["warnings"].to_string();
            let is_right = match expected {
                Some(warning) => warnings.contains(warning),
                None => warnings == "[]",
            };
            ensure!(is_right, "{} warns {warnings}", hub.site.name);
        }
        Ok(())
    }

    /// Restores the bridge from an old backup, and checks that it still withdraws events that it sent after that
    /// backup.
    pub(super) fn test_restored_bridge_forwards_withdrawals(&mut self) -> Result<()> {
        let owner = self.west.hub(MEMBER);
        let bridge = self.west.hub(BRIDGE);
        let backup = self.directory.join("backup");
        bridge.backup(&backup)?;

        // The backup has no record that these events crossed.
        let uuids = self
            .publish_and_track_events(owner, &CLASSES.map(|class| fixture::small(&format!("forgotten {class}")).1))?;
        let (relabelled, event) = fixture::small("relabelled");
        self.publish_and_track_events(owner, std::slice::from_ref(&event))?;
        let unchanged = self.publish_across_bridge(MEMBER, "unchanged")?;
        self.wait_for_matching_event_versions()?;

        // While the bridge is down, the owner withdraws some, and raises one above the bridge's TLP ceiling.
        self.west.network.wait_until_synchronised()?;
        self.west.network.stop_hub(BRIDGE)?;
        self.withdraw_and_relabel_events(&uuids, &event)?;
        self.restore_bridge(&backup)?;

        self.check_bridge_forwarded_restrictions(&uuids, &relabelled, &unchanged)?;
        let status = consortium::fetch_outgoing_transfer_status(bridge, "north")?;
        ensure!(status["restored"].is_u64(), "the status does not show the restore");
        Ok(())
    }

    /// Checks that the bridge passes on each restriction, and no other.
    fn check_bridge_forwarded_restrictions(
        &mut self,
        withdrawn: &[String],
        relabelled: &str,
        unchanged: &str,
    ) -> Result<()> {
        for (uuid, class) in withdrawn.iter().zip(CLASSES) {
            self.wait_for_withdrawal(uuid, class)?;
        }
        self.wait_for_withdrawal(relabelled, "source-protection")?;
        ensure!(self.north.hub(MEMBER).fetch_object(unchanged)?.is_some(), "the far hub has lost an unchanged event");
        Ok(())
    }

    /// Withdraws one of `uuids` in each class, and raises `event` to TLP:AMBER.
    fn withdraw_and_relabel_events(&self, uuids: &[String], event: &Value) -> Result<()> {
        let owner = self.west.hub(MEMBER);
        for (uuid, class) in uuids.iter().zip(CLASSES) {
            withdraw(owner, uuid, class, "exercise")?;
        }

        let mut stricter: Value = serde_json::from_str(&event.to_string().replace("tlp:green", "tlp:amber"))?;
        stricter["Event"]["timestamp"] = json!("1790000001");
        owner.publish(&self.write_events(&[stricter])?, &["--lane", "urgent", "--to", "LU,EE"])?;
        Ok(())
    }

    /// Replaces the data of the stopped bridge by `backup`, and starts it.
    fn restore_bridge(&mut self, backup: &Path) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        disk::remove_directory(&bridge.site.data_directory())?;
        bridge.run_text(&[
            "hub",
            "restore",
            backup.to_str().context("invalid path")?,
            "--consortium",
            &self.west.id,
        ])?;
        bridge.recover()?;
        self.west.network.start_stopped_hub(BRIDGE)?;
        self.west.network.wait_until_connected()
    }

    /// Erases a mailbox at the bridge, and checks that later events with it cross without it.
    pub(super) fn test_erased_value_never_crosses(&mut self) -> Result<()> {
        const MAILBOX: &str = "kim.sample@post.example";
        let owner = self.west.hub(MEMBER);

        // The first event waits at the bridge, so no file at all may have the value.
        self.stop_releases()?;
        let first = self.publish_and_track_events(owner, &[build_event_with_mailboxes("erased", &[MAILBOX])])?;
        self.west.wait_for_object(BRIDGE, &first[0])?;
        self.west.hub(BRIDGE).run_text(&["subject", "erase", MAILBOX, "--yes"])?;
        self.start_releases()?;

        let events = Vec::from_iter((0..100).map(|n| build_event_with_mailboxes(&format!("erased {n}"), &[MAILBOX])));
        events.chunks(20).try_for_each(|events| self.publish_and_track_events(owner, events).map(drop))?;
        let files = self.wait_for_events_in_files(&events)?;
        ensure!(!files.contains(MAILBOX), "a transfer file has the erased value");

        self.wait_for_matching_event_versions()?;
        ensure!(self.north.hub(MEMBER).count_search_hits(MAILBOX)? == 0, "the far hub has the erased value");
        Ok(())
    }

    /// Waits until the transfer files have the first value of each event, and returns their decrypted text.
    fn wait_for_events_in_files(&self, events: &[Value]) -> Result<String> {
        let domains =
            Vec::from_iter(events.iter().filter_map(|event| event["Event"]["Attribute"][0]["value"].as_str()));
        poll_until_some("the rest of each event in a file", DEADLINE, || {
            let files = self.tap.decrypt_files()?.concat();
            Ok(domains.iter().all(|domain| files.contains(domain)).then_some(files))
        })
    }
}

/// An event with a domain and these senders.
fn build_event_with_mailboxes(name: &str, mailboxes: &[&str]) -> Value {
    let (_, mut event) = fixture::small(name);
    let domain = event["Event"]["Attribute"][0].clone();
    let senders = mailboxes.iter().map(|mailbox| {
        let mut sender = domain.clone();
        sender["uuid"] = json!(fixture::uuid_of(&format!("{mailbox} in {name}")));
        sender["type"] = json!("email-src");
        sender["value"] = json!(mailbox);
        sender
    });
    event["Event"]["Attribute"] = std::iter::once(domain.clone()).chain(senders).collect();
    event
}
