//! Object titles that hubs add to their bundles. They are unauthenticated, and affect neither verdict nor report digest.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LogId, ObjectUuid};
use serde::Deserialize;

use crate::bundle::Bundle;
use crate::formatting::{format_error, sanitise_for_terminal};
use crate::source::TITLES_PATH;

const FILE_BYTES_MAX: usize = 256 << 20;

/// Titles by the log that released the object. A hub can supply titles only for its own objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObjectTitles {
    by_log: BTreeMap<LogId, BTreeMap<ObjectUuid, String>>,
    /// Why a hub's titles are not shown.
    faults: BTreeSet<String>,
}

#[derive(Deserialize)]
struct TitleEntry {
    object: String,
    title: String,
}

impl ObjectTitles {
    pub(crate) fn from_bundles(bundles: &[Bundle<'_>]) -> Self {
        let mut titles = Self::default();
        for bundle in bundles {
            let own_logs = bundle.list_proven_own_logs();
            let Some(own) = own_logs.into_iter().max_by_key(|own| own.origin.generation()) else { continue };
            let file = bundle.read_file_outside_manifest(TITLES_PATH, FILE_BYTES_MAX).map_err(format_error);
            match file.and_then(|file| parse_titles(&file.unwrap_or_default())) {
                Ok(found) => titles.by_log.entry(own.log).or_default().extend(found),
                Err(reason) => {
                    let origin = &own.origin;
                    titles
                        .faults
                        .insert(format!("The titles of {origin} are not shown: {reason}. Ask for a new export."));
                }
            }
        }
        titles
    }

    pub(crate) fn get(&self, log: &LogId, object: &ObjectUuid) -> Option<&str> {
        self.by_log.get(log)?.get(object).map(String::as_str)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_log.values().all(BTreeMap::is_empty)
    }

    /// Returns notes for the report on the reliability or absence of titles.
    pub(crate) fn list_reliability_notes(&self) -> Vec<String> {
        let general = if self.is_empty() {
            "There are no titles. A hub can add them with `cresset audit export --titles`."
        } else {
            "Titles are the exporting hub's unverified claims, as of the export. Withdrawn objects have none, and TLP:RED \
             objects have one only if the hub included it."
        };
        std::iter::once(general.to_owned()).chain(self.faults.iter().cloned()).collect()
    }
}

fn parse_titles(file: &[u8]) -> Result<Vec<(ObjectUuid, String)>, String> {
    let lines = (1u64..).zip(file.split(|byte| *byte == b'\n')).filter(|(_, line)| !line.is_empty());
    let entry = |(number, line): (u64, &[u8])| {
        let entry = serde_json::from_slice::<TitleEntry>(line).ok();
        let entry = entry.and_then(|line| {
            Some((ObjectUuid::parse_hyphenated(&line.object).ok()?, sanitise_for_terminal(&line.title)))
        });
        entry.ok_or_else(|| format!("line {number} of `{TITLES_PATH}` is not a UUID with a title"))
    };
    lines.map(entry).collect()
}
