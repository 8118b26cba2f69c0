//! The state of the outside systems that connectors pull from or deliver to.

use cresset_hub::publish::response::FeedCounts;
use cresset_protocol::diagnostic::Problem;
use serde::{Deserialize, Serialize};

/// The health of one connector. It holds no content and no secret: status, metrics and the console show it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetStatus {
    /// The section of the configuration that defines it, such as `notify` or `lake`.
    pub kind: String,
    /// Its name in that section.
    pub name: String,
    /// The direction of the data flow.
    #[serde(default)]
    pub direction: ConnectorDirection,
    /// Number of items waiting to be delivered or fetched.
    pub backlog: u64,
    /// When it last accepted something or was found up to date, in POSIX seconds.
    pub last_success: Option<u64>,
    /// Why the last attempt failed; `None` after a success.
    #[serde(default, with = "problem_text")]
    pub error: Option<Problem>,
    /// Since when every attempt has failed, in POSIX seconds.
    pub failing_since: Option<u64>,
    /// For a list: what became of the rows of the last edition that the hub accepted from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed: Option<FeedCounts>,
}

/// Which way a connector's data goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConnectorDirection {
    /// From this hub to the outside system.
    #[default]
    Push,
    /// From the outside system to this hub.
    Pull,
    /// Both ways.
    Both,
    /// Neither is turned on.
    Off,
}

/// For `#[serde(with)]`: JSON and stored state hold a problem as one string, with the hint on its last line.
pub mod problem_text {
    use cresset_protocol::diagnostic::Problem;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// Writes the string, or `null`.
    pub fn serialize<S: Serializer>(problem: &Option<Problem>, serializer: S) -> Result<S::Ok, S::Error> {
        problem.as_ref().map(Problem::to_string).serialize(serializer)
    }

    /// Parses the string into a message and a hint.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Problem>, D::Error> {
        Ok(Option::<String>::deserialize(deserializer)?.map(|text| match text.rsplit_once("\nhint: ") {
            Some((message, hint)) => Problem::hinted(message, hint),
            None => Problem::new(&text),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_one_string_in_json() {
        let status = TargetStatus { error: Some(Problem::hinted("refused", "start it")), ..TargetStatus::default() };
        let json = serde_json::to_value(&status).unwrap();
        assert_eq!(json["error"], "refused\nhint: start it");
        assert_eq!(serde_json::from_value::<TargetStatus>(json).unwrap(), status);
    }
}
