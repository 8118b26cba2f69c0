//! What is known about a value, a tag or a topic.

use cresset_protocol::ids::ObjectUuid;
use cresset_ui::text::counted;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::mention::Mention;
use crate::row::ObjectRow;

/// What the objects that the reader sees say about a value, a tag or a topic. TLP:RED is never part of it. Times are POSIX seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Profile {
    /// A value in canonical form, the tag, or the topic's name.
    pub name: String,
    /// `tag`, the kind of the topic, or the type of the value in words.
    pub kind: String,
    /// What it amounts to.
    pub verdict: ProfileVerdict,
    /// The reason for the verdict, as a sentence.
    pub explanation: String,
    /// From 0 to 100; `null` unless it is a value that an object marks for detection.
    pub score: Option<u8>,
    /// The catalogues that list it as exploited, if it is a vulnerability.
    pub exploited: Vec<String>,
    /// The objects that everything here is counted in.
    pub coverage: ProfileCoverage,
    /// Who reported it, the earliest first.
    pub reporters: Vec<ReporterTally>,
    /// Objects by the day on which they arrived, the earliest first.
    pub days: Vec<DayTally>,
    /// Sightings of the value, or of any indicator in the objects of a tag or topic. This hub comes first.
    pub sightings: Vec<SightingTally>,
    /// Topics of the same objects, by kind and the most frequent first.
    pub seen_with_topics: Vec<Mention>,
    /// Values of the same objects, the most frequent first.
    pub seen_with_values: Vec<Mention>,
    /// The newest first.
    pub objects: Vec<ObjectRow>,
    /// The object and the attribute on which to record a sighting of the value.
    #[serde(skip)]
    pub sighting_target: Option<(ObjectUuid, ObjectUuid)>,
}

/// What a profile amounts to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProfileVerdict {
    /// No object has it.
    Unknown,
    /// Objects have it, and none marks it for detection.
    Reported,
    /// It is a valid indicator for detection.
    Active,
    /// The same with a score below the recommended minimum.
    Stale,
    /// None of its reports is valid now.
    Expired,
    /// A sighting that binds the reader calls it a false positive.
    FalsePositive,
    /// It is never used for detection.
    Benign,
    /// It is a vulnerability that is known to be exploited.
    Exploited,
}

/// The objects that a profile covers: the newest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProfileCoverage {
    /// How many.
    pub objects: usize,
    /// Whether older ones have it, too.
    pub more: bool,
    /// How many of them were read for what it is seen with.
    pub seen_with_objects: usize,
    /// Whether the hub cannot read some of its objects.
    pub incomplete: bool,
}

/// The objects of one organisation from one country's hubs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReporterTally {
    /// `null` if it must not be named.
    pub country: Option<String>,
    /// Their origin if they came by transfer, such as `FI in north`. `country` is then that of the importing hub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// `null` if the objects do not say, or if it must not be named.
    pub organisation: Option<String>,
    /// How many.
    pub objects: usize,
    /// When the current version of the earliest arrived here.
    pub first: u64,
    /// The same for the latest.
    pub last: u64,
}

/// The objects of one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DayTally {
    /// Its start, in UTC.
    pub day: u64,
    /// How many.
    pub objects: usize,
}

/// The sightings from one country's hubs, or from this hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SightingTally {
    /// `null` if it must not be named.
    pub country: Option<String>,
    /// Whether accounts of this hub reported them.
    pub this_hub: bool,
    /// Those that say it was seen.
    pub seen: usize,
    /// Those that call it a false positive.
    pub false_positives: usize,
    /// Those that call it expired.
    pub expired: usize,
    /// The time of the latest.
    pub last: u64,
}

impl ProfileVerdict {
    /// Its name for people.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unknown => "Not known",
            Self::Reported => "Reported",
            Self::Active => "Active indicator",
            Self::Stale => "Stale indicator",
            Self::Expired => "Not valid now",
            Self::FalsePositive => "False positive",
            Self::Benign => "Benign",
            Self::Exploited => "Known to be exploited",
        }
    }
}

impl ProfileCoverage {
    /// What is left out, in sentences; empty if nothing is.
    pub fn note(&self) -> String {
        let Self { objects, more, seen_with_objects, incomplete } = *self;
        let notes = [
            more.then(|| format!("Only the newest {objects} objects are counted; older objects also match.")),
            (seen_with_objects < objects).then(|| {
                format!("Related values and topics are based on {}.", counted(seen_with_objects, "recent object"))
            }),
            incomplete.then(|| "Some stored objects cannot be read.".to_owned()),
        ];
        Vec::from_iter(notes.into_iter().flatten()).join(" ")
    }
}
