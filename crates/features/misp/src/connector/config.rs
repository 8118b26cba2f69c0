//! The `[[misp]]` and `[[feed]]` sections of the configuration.

use std::path::PathBuf;

use cresset_gateway::config::EventFormat;
use cresset_gateway::outbound::EgressSettings;
use cresset_gateway::source_section;
use cresset_hub::publish::request::PublishQuery;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Deserializer};

source_section! {
    /// One MISP server.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ServerConfig {
        /// The server's name in commands.
        pub name: String,
        /// The name under which its sync state is stored; set it to the old name after renaming.
        pub id: Option<String>,
        /// The server's base URL.
        pub url: String,
        /// File with the API key of a sync user on the server.
        pub key_file: PathBuf,
        /// Publish the events of the server's local organisations.
        #[serde(default = "default_true")]
        pub pull: bool,
        /// Push what this hub's own organisation may see.
        #[serde(default = "default_true")]
        pub push: bool,
        /// Withdraw events that are deleted or unpublished on the server.
        #[serde(default = "default_true")]
        pub withdraw: bool,
        /// Seconds between runs; 0 to run only on command.
        #[serde(default = "default_server_interval", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
        /// UUIDs of further organisations whose events this hub publishes: those that synchronise with the server and with no other hub.
        #[serde(default, deserialize_with = "deserialize_uuids")]
        pub organisations: Vec<ObjectUuid>,
        /// Other formats to convert to events and push to the server.
        #[serde(default)]
        pub formats: Vec<EventFormat>,
    }
    paths: key_file
}

source_section! {
    /// One feed in MISP's format.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct FeedConfig {
        /// The feed's name in commands.
        pub name: String,
        /// The name under which its sync state is stored; set it to the old name after renaming.
        pub id: Option<String>,
        /// The URL of the directory with its `manifest.json`.
        pub url: String,
        /// File with the value of the `Authorization` header.
        pub key_file: Option<PathBuf>,
        /// Seconds between runs.
        #[serde(default = "default_feed_interval", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
    }
    paths: key_file
}

/// What a connector talks to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MispSourceKind {
    #[default]
    Server,
    Feed,
}

/// The configuration of a connector of either kind.
#[derive(Clone, Debug, Default)]
pub struct ConnectorConfig {
    /// Server or feed.
    pub kind: MispSourceKind,
    /// The connector's name in commands.
    pub name: String,
    /// The name under which its sync state is stored.
    pub id: String,
    /// The base URL of the server or feed.
    pub url: String,
    /// File with the API key.
    pub key_file: Option<PathBuf>,
    /// Proxy, TLS and network settings for the connection.
    pub egress: EgressSettings,
    /// Whether to pull and publish the source's events.
    pub pull: bool,
    /// Whether to push events to the server.
    pub push: bool,
    /// Whether to withdraw events that are deleted or unpublished on the server.
    pub withdraw: bool,
    /// Seconds between runs; 0 to run only on command.
    pub every: u64,
    /// Further organisations whose events this hub publishes.
    pub organisations: Vec<ObjectUuid>,
    /// Other formats to convert to events and push to the server.
    pub formats: Vec<EventFormat>,
    /// The source and options with which its events are published.
    pub terms: PublishQuery,
}

impl From<&ServerConfig> for ConnectorConfig {
    fn from(server: &ServerConfig) -> Self {
        let ServerConfig { name, id, url, key_file, pull, push, withdraw, every, organisations, formats, .. } =
            server.clone();
        let egress = server.egress();
        let id = id.unwrap_or_else(|| name.clone());
        let kind = MispSourceKind::Server;
        let key_file = Some(key_file);
        let terms = server.terms("misp");
        Self { kind, name, id, url, key_file, egress, pull, push, withdraw, every, organisations, formats, terms }
    }
}

impl From<&FeedConfig> for ConnectorConfig {
    fn from(feed: &FeedConfig) -> Self {
        let FeedConfig { name, id, url, key_file, every, .. } = feed.clone();
        let egress = feed.egress();
        let id = id.unwrap_or_else(|| name.clone());
        let terms = feed.terms("feed");
        Self {
            kind: MispSourceKind::Feed,
            name,
            id,
            url,
            key_file,
            egress,
            pull: true,
            every,
            terms,
            ..Self::default()
        }
    }
}

fn deserialize_uuids<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ObjectUuid>, D::Error> {
    let read = |text: &String| {
        let uuid = ObjectUuid::parse_hyphenated(text);
        uuid.map_err(|_| serde::de::Error::custom(format!("`{text}` is not the UUID of an organisation")))
    };
    Vec::<String>::deserialize(deserializer)?.iter().map(read).collect()
}

const fn default_true() -> bool {
    true
}

const fn default_server_interval() -> u64 {
    300
}

/// A feed changes a few times a day.
const fn default_feed_interval() -> u64 {
    3_600
}
