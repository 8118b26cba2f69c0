//! Response types for the profile of a value, tag or topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_ui::text::format_count_with_noun;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::entity::EntityProfile;
use crate::mention::Mention;
use crate::resolve::{Blocking, IndirectMatch, ProfileVerdict};
use crate::row::ObjectRow;

/// A summary of the visible objects that contain a value, tag or topic (the subject). Excludes TLP:RED. Times are POSIX seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Profile)]
pub struct SubjectProfile {
    /// A value in canonical form, the tag, or the topic's name.
    pub name: String,
    /// `tag`, the kind of the topic, or the type of the value in words.
    pub kind: String,
    /// The overall verdict.
    pub verdict: ProfileVerdict,
    /// The reason for the verdict, as a sentence.
    pub explanation: String,
    /// From 0 to 100; `null` unless it is a value that an object marks for detection.
    pub score: Option<u8>,
    /// The host, parent domain or other URL that the verdict is about, if that is not the value itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched: Option<IndirectMatch>,
    /// Whether the block lists have it. Only for a known value of a kind that they can have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocking: Option<Blocking>,
    /// What each listed object says about the value, by the object's UUID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub comments: BTreeMap<String, String>,
    /// The catalogues that list it as exploited, if it is a vulnerability.
    pub exploited: Vec<String>,
    /// Which objects the counts are based on.
    pub coverage: ProfileCoverage,
    /// Who or what the subject is, if it is an actor, malware, campaign or technique.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<EntityProfile>,
    /// The number of independent sources among the objects.
    #[serde(default)]
    pub sources: usize,
    /// Who reported the subject, earliest first.
    pub reporters: Vec<ReporterTally>,
    /// Objects by the day on which they were reported, the earliest first.
    pub days: Vec<DayTally>,
    /// Sightings of the value, or of any indicator in the objects of a tag or topic. This hub comes first.
    pub sightings: Vec<SightingTally>,
    /// Other topics in the same objects, under their preferred names, grouped by kind, most frequent first.
    pub seen_with_topics: Vec<Mention>,
    /// Other values in the same objects, most frequent first.
    pub seen_with_values: Vec<Mention>,
    /// The matching objects, the last to arrive first.
    pub objects: Vec<ObjectRow>,
    /// Each object and attribute on which to record a sighting of the value.
    #[serde(skip)]
    pub sighting_targets: Vec<(ObjectUuid, ObjectUuid)>,
}

/// The extent of a profile, which covers only the newest matching objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProfileCoverage {
    /// The number of objects covered.
    pub objects: usize,
    /// Whether older objects also match.
    pub more: bool,
    /// How many of the objects were scanned for co-occurring values and topics.
    pub seen_with_objects: usize,
    /// Whether the hub cannot read some of its objects.
    pub incomplete: bool,
}

/// The matching objects from one organisation and country.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReporterTally {
    /// The publishing hub's country; `null` if policy withholds it.
    pub country: Option<String>,
    /// The origin of objects imported from another consortium, such as `FI in north`. `country` is then the importing hub's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The creating organisation; `null` if it is not stated or policy withholds it.
    pub organisation: Option<String>,
    /// The number of objects.
    pub objects: usize,
    /// When the earliest object was reported.
    pub first: u64,
    /// When the latest object was reported.
    pub last: u64,
}

/// The objects of one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DayTally {
    /// The start of the day, in UTC.
    pub day: u64,
    /// The number of objects.
    pub objects: usize,
}

/// The sightings from one country's hubs, or from this hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SightingTally {
    /// The reporting hub's country; `null` if policy withholds it.
    pub country: Option<String>,
    /// Whether accounts of this hub reported them.
    pub this_hub: bool,
    /// The number of positive sightings.
    pub seen: usize,
    /// The number of false-positive sightings.
    pub false_positives: usize,
    /// The number of expiration sightings.
    pub expired: usize,
    /// The time of the latest sighting.
    pub last: u64,
}

impl SubjectProfile {
    /// Cuts each list of topics or techniques to `length`, and returns how many entries it dropped.
    pub fn truncate_lists(&mut self, length: usize) -> usize {
        let mut omitted = self.keep_most_frequent_topics(length);
        if let Some(entity) = &mut self.entity {
            omitted += truncate_and_count_dropped(&mut entity.catalogue_techniques, length);
            omitted += truncate_and_count_dropped(&mut entity.reported_techniques, length);
            omitted += truncate_and_count_dropped(&mut entity.uses, length);
            omitted += truncate_and_count_dropped(&mut entity.used_by, length);
        }
        omitted
    }

    /// Keeps the `length` most frequent co-occurring topics in their order, and returns how many it dropped.
    fn keep_most_frequent_topics(&mut self, length: usize) -> usize {
        let mut topics = Vec::from_iter(std::mem::take(&mut self.seen_with_topics).into_iter().enumerate());
        topics.sort_by_key(|(_, topic)| Reverse(topic.objects));
        let omitted = truncate_and_count_dropped(&mut topics, length);

        topics.sort_by_key(|(position, _)| *position);
        self.seen_with_topics = topics.into_iter().map(|(_, topic)| topic).collect();
        omitted
    }
}

fn truncate_and_count_dropped<T>(list: &mut Vec<T>, length: usize) -> usize {
    list.drain(length.min(list.len())..).count()
}

impl ProfileCoverage {
    /// Describes the gaps in coverage. Empty if there are none.
    pub fn describe(&self) -> String {
        let Self { objects, more, seen_with_objects, incomplete } = *self;
        let notes = [
            more.then(|| format!("Only the newest {objects} objects are counted; older objects also match.")),
            (seen_with_objects < objects).then(|| {
                format!(
                    "Related values and topics are based on {}.",
                    format_count_with_noun(seen_with_objects, "recent object")
                )
            }),
            incomplete.then(|| "Some stored objects cannot be read.".to_owned()),
        ];
        Vec::from_iter(notes.into_iter().flatten()).join(" ")
    }
}
