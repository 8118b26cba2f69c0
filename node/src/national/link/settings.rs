//! `[[misp]]` and `[[feed]]`: whom this hub exchanges events with.

use std::path::PathBuf;

use cresset_hub::duration;
use cresset_protocol::ids::ObjectUuid;
use ipnet::IpNet;
use serde::{Deserialize, Deserializer};

use crate::outbound::{Reach, Way, networks};

/// How often events are exchanged when nobody says otherwise, in seconds.
const EVERY_S: u64 = 300;
/// A feed changes a few times a day.
const FEED_EVERY_S: u64 = 3_600;

/// One MISP server.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MispSettings {
    /// What people call it here.
    pub(crate) name: String,
    /// Under what this hub remembers what became of its events: its first name, once it has another one.
    #[serde(default)]
    pub(crate) id: Option<String>,
    /// Its address.
    pub(crate) url: String,
    /// File with the API key of a sync user there.
    pub(crate) key_file: PathBuf,
    /// Its certificate or authority in PEM; the system's authorities if absent.
    #[serde(default)]
    pub(crate) ca: Option<PathBuf>,
    /// Networks that it may be in, beside the public internet.
    #[serde(default, deserialize_with = "networks")]
    pub(crate) networks: Vec<IpNet>,
    /// HTTP proxy that leads there.
    #[serde(default)]
    pub(crate) proxy: Option<String>,
    /// Publish what its own organisations publish.
    #[serde(default = "on")]
    pub(crate) pull: bool,
    /// Give it what this hub's own organisation may see.
    #[serde(default = "on")]
    pub(crate) push: bool,
    /// How often, in seconds; 0 for by command only.
    #[serde(default = "every", deserialize_with = "duration::deserialize")]
    pub(crate) every: u64,
    /// UUIDs of further organisations whose events this hub publishes: those that synchronise with the server and with no other hub.
    #[serde(default, deserialize_with = "uuids")]
    pub(crate) organisations: Vec<ObjectUuid>,
}

/// One feed in MISP's format.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FeedSettings {
    /// What people call it here.
    pub(crate) name: String,
    /// Under what this hub remembers what became of its events: its first name, once it has another one.
    #[serde(default)]
    pub(crate) id: Option<String>,
    /// The address above its `manifest.json`.
    pub(crate) url: String,
    /// File with what it wants to see as `Authorization`.
    #[serde(default)]
    pub(crate) key_file: Option<PathBuf>,
    /// As for a server.
    #[serde(default)]
    pub(crate) ca: Option<PathBuf>,
    /// As for a server.
    #[serde(default, deserialize_with = "networks")]
    pub(crate) networks: Vec<IpNet>,
    /// As for a server.
    #[serde(default)]
    pub(crate) proxy: Option<String>,
    /// How often it is looked at, in seconds.
    #[serde(default = "feed_every", deserialize_with = "duration::deserialize")]
    pub(crate) every: u64,
}

/// What is at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Server,
    Feed,
}

/// What a link is made of, whatever is at its other end.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) id: String,
    pub(super) url: String,
    pub(super) key_file: Option<PathBuf>,
    pub(super) way: Way,
    pub(super) pull: bool,
    pub(super) push: bool,
    pub(super) every: u64,
    pub(super) organisations: Vec<ObjectUuid>,
}

impl From<&MispSettings> for Settings {
    fn from(server: &MispSettings) -> Self {
        let MispSettings { name, id, url, key_file, ca, networks, proxy, pull, push, every, organisations } =
            server.clone();
        let (way, id) = (Way { ca, reach: Reach(networks), proxy }, id.unwrap_or_else(|| name.clone()));
        Self { kind: Kind::Server, name, id, url, key_file: Some(key_file), way, pull, push, every, organisations }
    }
}

impl From<&FeedSettings> for Settings {
    fn from(feed: &FeedSettings) -> Self {
        let FeedSettings { name, id, url, key_file, ca, networks, proxy, every } = feed.clone();
        let (way, id) = (Way { ca, reach: Reach(networks), proxy }, id.unwrap_or_else(|| name.clone()));
        Self {
            kind: Kind::Feed,
            name,
            id,
            url,
            key_file,
            way,
            pull: true,
            push: false,
            every,
            organisations: Vec::new(),
        }
    }
}

fn uuids<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ObjectUuid>, D::Error> {
    let read = |text: &String| {
        let uuid = ObjectUuid::parse_hyphenated(text);
        uuid.map_err(|_| serde::de::Error::custom(format!("`{text}` is no UUID of an organisation")))
    };
    Vec::<String>::deserialize(deserializer)?.iter().map(read).collect()
}

const fn on() -> bool {
    true
}

const fn every() -> u64 {
    EVERY_S
}

const fn feed_every() -> u64 {
    FEED_EVERY_S
}
