//! What is known to have gone from the origin to other hubs, and whether the auditor's rules agree with that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::Value;

use super::hubs::{Hubs, array_items};
use super::marker::Marker;
use super::reference::{Label, Operation};
use super::step::{Member, to_word};
use crate::audit;

#[derive(Default)]
pub(super) struct Deliveries {
    /// The mildest label under which the origin has published each value. `None` if another hub has published it too.
    labels: BTreeMap<Marker, Option<Label>>,
    shown: BTreeSet<(Member, Marker)>,
}

impl Deliveries {
    pub(super) fn record_operation(&mut self, operation: &Operation) {
        match operation {
            Operation::Publish(version) | Operation::CorrectLostVersion(version) | Operation::Correct(version) => {
                for (marker, value) in &version.values {
                    let mildest = self.labels.entry(*marker).or_insert(Some(value.label));
                    *mildest = Some(value.label).min(*mildest);
                }
            }
            Operation::Share(values) => self.labels.extend(values.iter().map(|marker| (*marker, None))),
            _ => {}
        }
    }

    pub(super) fn record_shown(&mut self, member: Member, markers: &BTreeSet<Marker>) {
        self.shown.extend(markers.iter().map(|marker| (member, *marker)));
    }

    /// Asks in one replay whether the origin has kept each label from each hub. `is_complete` says that no record is lost.
    pub(super) fn check_rules(&self, hubs: &Hubs<'_>, bundles: &[PathBuf], is_complete: bool) -> Result<()> {
        let members = Vec::from_iter(hubs.network.running_hubs().into_iter().map(|n| Member::value_variants()[n]));
        let mut cases = Vec::new();
        for &member in members.iter().filter(|member| **member != Member::At) {
            let others = Vec::from_iter(members.iter().filter(|other| **other != member).map(to_word)).join(",");
            for &label in Label::value_variants() {
                cases.push((member, label, format!("--rule=from=AT tlp={} only-to={others}", to_word(&label))));
            }
        }

        // The hubs have had no time to confirm the newest leaves.
        let mut question = vec!["check", "--json", "--require=stale"];
        question.extend(cases.iter().map(|(_, _, rule)| rule.as_str()));
        let output = audit::run_query(hubs.officers.programs, bundles, hubs.officers.consortium, &question)?;
        let output: Value = serde_json::from_str(&output)?;

        let mut outcomes = array_items(&output["rules"]);
        for (member, label, rule) in cases {
            let outcome = outcomes.next().with_context(|| format!("the audit does not answer `{rule}`"))?;
            ensure!(!is_complete || outcome["answer"] != "UNKNOWN", "complete records give {outcome}");
            if let Some(marker) = self.find_breach(member, label) {
                ensure!(outcome["answer"] != "HOLDS", "{} has shown {marker}, against {outcome}", to_word(&member));
            }
        }
        Ok(())
    }

    /// A value that a hub has shown, and that it can only have been sent under this label or a stricter one.
    fn find_breach(&self, member: Member, label: Label) -> Option<Marker> {
        let mut strict = self.labels.iter().filter(|(_, mildest)| **mildest >= Some(label)).map(|(marker, _)| *marker);
        strict.find(|marker| self.shown.contains(&(member, *marker)))
    }
}
