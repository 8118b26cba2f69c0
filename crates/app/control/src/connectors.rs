//! The health of every connector. Status, `doctor`, the console and the metrics all read it here.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use cresset_gateway::{ConnectorDirection, HubFeature, TargetStatus};
use parking_lot::Mutex;

/// The running features, which report their connectors. The references are weak, because a feature keeps the database open.
#[derive(Default)]
pub struct ConnectorRegistry(Mutex<Vec<Weak<dyn HubFeature>>>);

impl ConnectorRegistry {
    /// Includes a feature's connectors in the status until the feature is dropped.
    pub fn register(&self, gateway: &Arc<dyn HubFeature>) {
        self.0.lock().push(Arc::downgrade(gateway));
    }

    /// The status of every connector.
    pub fn list_statuses(&self) -> Vec<TargetStatus> {
        let gateways: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        gateways.iter().flat_map(|gateway| gateway.connector_statuses()).collect()
    }
}

/// A one-line warning if the connector's last attempt failed.
pub fn format_failure_warning(target: &TargetStatus) -> Option<String> {
    let TargetStatus { kind, name, direction, backlog, error, .. } = target;
    let error = error.as_ref()?.one_line();
    let work = match direction {
        ConnectorDirection::Push => "delivery to",
        ConnectorDirection::Pull => "the pull from",
        ConnectorDirection::Both | ConnectorDirection::Off => "synchronisation with",
    };
    let waiting = if *backlog > 0 { format!(", {backlog} waiting") } else { String::new() };
    Some(format!("{work} {kind} `{name}` fails{waiting}: {error}"))
}

/// The state of time-stamping, for the metrics.
#[derive(Debug, Default)]
pub struct TimestampStatus {
    /// POSIX time of the newest RFC 3161 time stamp; 0 for none.
    pub last: AtomicU64,
    /// Whether the last request failed.
    pub failing: AtomicBool,
}

#[cfg(test)]
mod tests {
    use cresset_protocol::diagnostic::Problem;

    use super::*;

    #[test]
    fn only_a_failing_target_is_a_warning() {
        let mut target = TargetStatus { kind: "notify".into(), name: "duty".into(), backlog: 2, ..Default::default() };
        assert_eq!(format_failure_warning(&target), None);
        target.error = Some(Problem::hinted("connection refused", "start it"));
        assert_eq!(
            format_failure_warning(&target).unwrap(),
            "delivery to notify `duty` fails, 2 waiting: connection refused; start it"
        );
        let source = TargetStatus { kind: "csaf".into(), direction: ConnectorDirection::Pull, backlog: 0, ..target };
        assert_eq!(
            format_failure_warning(&source).unwrap(),
            "the pull from csaf `duty` fails: connection refused; start it"
        );
    }
}
