//! The monitoring endpoints `/healthz`, `/readyz` and `/metrics`. They are served during start-up too, which can be slow.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cresset_control::status::StatusService;
use cresset_gateway::forwarding::ReadOnlyDatabaseView;
use cresset_protocol::diagnostic::Problem;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::metrics;
use crate::replica::ReplicaView;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const NOT_RUNNING: &str = "the hub is starting or stopping";
/// Why a standby that is able to take over refuses commands.
pub(crate) const STANDBY_WITHOUT_FAULT: &str = "another process is the writer";

#[derive(Clone)]
pub(crate) enum ProcessRole {
    /// Starting or stopping.
    Changing,
    /// Running the hub.
    Writer(Box<StatusService>),
    /// Waiting to become the writer.
    Standby {
        /// The problem, if any, that would prevent this standby from taking over.
        fault: Option<Problem>,
    },
    /// Serving reads alongside the writer.
    Gateway(Arc<ReplicaView>),
}

pub(crate) fn build_monitoring_router(role: watch::Receiver<ProcessRole>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(handle_readiness))
        .route("/metrics", get(serve_prometheus_metrics))
        .with_state(role)
}

async fn handle_readiness(State(role): State<watch::Receiver<ProcessRole>>) -> Response {
    let role = role.borrow().clone();
    let reasons = match role {
        ProcessRole::Changing => vec![NOT_RUNNING],
        ProcessRole::Writer(status) => status.list_readiness_problems(),
        ProcessRole::Standby { fault: None } => vec!["standby: another process is the writer"],
        ProcessRole::Standby { fault: Some(_) } => vec!["standby: the database cannot be used; see `cresset status`"],
        ProcessRole::Gateway(view) if view.is_current() => Vec::new(),
        ProcessRole::Gateway(_) => vec!["this gateway process is behind the database"],
    };
    match reasons.as_slice() {
        [] => "ok\n".into_response(),
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n").into_response(),
    }
}

async fn serve_prometheus_metrics(State(role): State<watch::Receiver<ProcessRole>>) -> Response {
    let role = role.borrow().clone();
    let rest = match &role {
        ProcessRole::Changing => return (StatusCode::SERVICE_UNAVAILABLE, format!("{NOT_RUNNING}\n")).into_response(),
        ProcessRole::Writer(status) => metrics::render(&status.collect_metrics()),
        ProcessRole::Standby { .. } | ProcessRole::Gateway(_) => Ok("# EOF\n".to_owned()),
    };
    match (render_role_metrics(&role), rest) {
        (Ok(role), Ok(rest)) => ([(header::CONTENT_TYPE, OPENMETRICS)], role + &rest).into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Renders, as Prometheus text, the metrics that every process has: its role, and the state of its connection to
/// PostgreSQL. Several processes can share one database. One is the writer, standbys wait to take over from it, and
/// gateways serve requests from a read-only view.
fn render_role_metrics(role: &ProcessRole) -> Result<String, fmt::Error> {
    let (current, is_cut_off, lag_s) = match role {
        // A process that is starting or stopping is reported as a writer.
        ProcessRole::Changing | ProcessRole::Writer(_) => ("writer", false, 0.0),
        ProcessRole::Standby { fault } => ("standby", fault.is_some(), 0.0),

        // Only a gateway can lag behind. An unknown lag counts as infinite, so that it exceeds any threshold.
        ProcessRole::Gateway(view) => {
            ("gateway", !view.is_current(), view.lag().map_or(f64::INFINITY, |lag| lag.as_secs_f64()))
        }
    };

    // Every role has a series, which is 1 for the current role and 0 for the others.
    let roles = Family::<[(&str, &str); 1], Gauge>::default();
    for name in ["writer", "standby", "gateway"] {
        roles.get_or_create(&[("role", name)]).set(i64::from(name == current));
    }

    let cut_off = ConstGauge::new(i64::from(is_cut_off));
    let lag = ConstGauge::<f64>::new(lag_s);
    let epoch = ConstGauge::<i64>::new(writer_epoch(role));

    let mut registry = Registry::with_prefix("cresset");
    registry.register("role", "Whether this process is the writer, a standby or a gateway process", roles);
    registry.register("database_unusable", "Whether a standby or gateway process cannot use PostgreSQL", cut_off);
    registry.register("database_lag_seconds", "How far a gateway process may be behind the writer", lag);
    registry.register(
        "database_epoch",
        "Epoch of the writer on PostgreSQL, which rises with each takeover; otherwise 0",
        epoch,
    );

    let mut text = String::new();
    encode_registry(&mut text, &registry)?;
    Ok(text)
}

/// Returns the epoch of this process's lease on PostgreSQL, or 0 if it holds none.
fn writer_epoch(role: &ProcessRole) -> i64 {
    let ProcessRole::Writer(status) = role else { return 0 };
    let Some(lease) = &status.lease else { return 0 };
    lease.epoch().try_into().unwrap_or(i64::MAX)
}
