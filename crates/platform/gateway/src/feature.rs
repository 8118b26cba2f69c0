//! The interface between the node and its features, with the menu entries and connector states that they report.

use std::sync::Arc;

use axum::Router;
use cresset_hub::access::Extractor;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::FeedCounts;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::accounts::Account;
use crate::error::ErrorFormat;
use crate::work::WorkSource;

/// A feature of the hub, with the routes and background work that it adds to the node.
pub trait HubFeature: Send + Sync {
    /// Its HTTPS routes with their description. They are mounted behind authentication and limits, and get the
    /// [`Caller`](crate::Caller) as an extractor. The description decides who may call a route: see [`RouteScopes`](crate::RouteScopes).
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    /// The path of one of its routes, if its protocol allows `path` as another spelling of that.
    fn normalise_path(&self, _path: &str) -> Option<String> {
        None
    }

    /// Routes for anybody, described with `security(())`. They get no [`Caller`](crate::Caller) and are limited by client address.
    fn public_routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    /// The feature's routes on the control socket, which its commands call. Only the hub's writer process serves them.
    fn control_routes(self: Arc<Self>) -> Router {
        Router::new()
    }

    /// Its console pages. The console mounts them behind its session guard, origin check and security headers.
    fn pages(self: Arc<Self>) -> Router {
        Router::new()
    }

    /// Its entries in the console's navigation.
    fn navigation(&self) -> &[NavEntry] {
        &[]
    }

    /// CSS for its pages, which the console appends to its stylesheet.
    fn styles(&self) -> &'static str {
        ""
    }

    /// How errors under its paths are written, if its protocol prescribes that.
    fn error_format(&self) -> Option<ErrorFormat> {
        None
    }

    /// Whether this gateway lets an account withdraw an object that its organisation owns. This call may block.
    fn may_withdraw(&self, _account: &Account, _object: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(true)
    }

    /// The status of the feature's [connectors](crate::connector). Must not block.
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        Vec::new()
    }

    /// What it adds to the inbox.
    fn work_sources(self: Arc<Self>) -> Vec<Arc<dyn WorkSource>> {
        Vec::new()
    }

    /// The extracts that the hub stores of every object for this feature.
    fn extractors(&self) -> Vec<Extractor> {
        Vec::new()
    }

    /// Its background work; ends when `stop` is cancelled. It also runs on a hub without an HTTPS listener.
    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.cancelled_owned())
    }
}

/// An entry of the menu. The set is fixed: a feature adds its page as a tab of one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NavGroup {
    /// What is happening.
    Situation,
    /// What waits for a person.
    Inbox,
    /// Finding and reading what the hub has.
    Search,
    /// Warnings and requests.
    Alerts,
    /// Joint cases.
    Cases,
    /// Exchanging data with other hubs.
    Share,
    /// The situation report.
    Report,
    /// Running this hub.
    Hub,
}

impl NavGroup {
    /// Each group with its label, in the order of the menu.
    pub const MENU: [(Self, &'static str); 8] = [
        (Self::Situation, "Situation"),
        (Self::Inbox, "Inbox"),
        (Self::Search, "Search"),
        (Self::Alerts, "Alerts"),
        (Self::Cases, "Cases"),
        (Self::Share, "Share"),
        (Self::Report, "Report"),
        (Self::Hub, "Hub"),
    ];
}

/// A page in the navigation. The menu leads to the first page of each group, and shows its icon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NavEntry {
    /// The menu entry of which it is a tab.
    pub group: NavGroup,
    /// Links with a lower position come first in their group.
    pub position: u8,
    /// The text of the link.
    pub label: &'static str,
    /// The path that it opens.
    pub path: &'static str,
    /// The name of an icon in `assets/icons.txt` of `cresset-ui`.
    pub icon: &'static str,
}

impl NavEntry {
    /// Creates an entry.
    pub const fn new(
        group: NavGroup,
        position: u8,
        label: &'static str,
        path: &'static str,
        icon: &'static str,
    ) -> Self {
        Self { group, position, label, path, icon }
    }
}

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
    #[serde(skip_serializing_if = "Option::is_none")]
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
