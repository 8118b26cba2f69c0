//! A notifier on a real hub, with a webhook receiver.

mod alerts;
mod cases;
mod changes;
mod concerns;
mod config;
mod mail;
mod subscriptions;
mod transports;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use cresset_alerts::{AlertAuthor, AlertForm, AlertService};
use cresset_gateway::fixture::TestGateway;
use cresset_gateway::outbound::fixture::TestServer;
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{ChannelConfig, ConditionSource, HubCondition, NotificationTopic, Notifier};

const STATE_PERIOD: Duration = Duration::from_secs(1);

const DEADLINE: Duration = Duration::from_secs(90);
/// A pseudo-status that makes the receiver hang.
const HANG: u16 = 0;

/// A running alert service and notifier.
struct Running {
    alerts: Arc<AlertService>,
    notifier: Arc<Notifier>,
    conditions: Arc<Scripted>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Scripted(Mutex<Vec<HubCondition>>);

impl ConditionSource for Scripted {
    fn list_conditions(&self, _: NotificationTopic) -> Result<Vec<HubCondition>, ServiceError> {
        Ok(self.0.lock().clone())
    }
}

impl Running {
    fn start(context: &GatewayContext, settings: &str) -> Self {
        Self::with_conditions(context, settings, Arc::default())
    }

    fn with_conditions(context: &GatewayContext, settings: &str, conditions: Arc<Scripted>) -> Self {
        let context = &GatewayContext { public_url: Some("https://hub.example".to_owned()), ..context.clone() };
        let alerts = Arc::new(AlertService::new(context));
        let configs = parse(settings).unwrap();
        let notifier = Arc::new(
            Notifier::open_with_poll_interval(context, alerts.clone(), conditions.clone(), &configs, STATE_PERIOD)
                .unwrap(),
        );
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(alerts.clone().run_background_work(stop.clone()));
        tasks.spawn(notifier.clone().run_background_work(stop.clone()));
        Self { alerts, notifier, conditions, stop, tasks }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.join_all().await;
    }

    async fn send(&self, form: AlertForm) -> ObjectUuid {
        ObjectUuid::parse_hyphenated(&self.alerts.send(&AlertAuthor::operator(), form).await.unwrap().id).unwrap()
    }

    /// Waits for a state of the first channel.
    async fn until(&self, holds: impl Fn(&TargetStatus) -> bool) -> TargetStatus {
        eventually(|| Some(self.notifier.connector_statuses().remove(0)).filter(&holds)).await
    }
}

/// A webhook over HTTPS.
struct Receiver {
    server: TestServer,
    status: Arc<AtomicU16>,
    /// Each request, with the status that was returned.
    calls: Arc<Mutex<Vec<(u16, HeaderMap, Value)>>>,
    directory: tempfile::TempDir,
}

impl Receiver {
    fn start() -> Self {
        let status = Arc::new(AtomicU16::new(200));
        let calls = Arc::new(Mutex::new(Vec::new()));
        let responds = status.clone();
        let records = calls.clone();
        let handler = move |headers: HeaderMap, body: String| async move {
            let status = responds.load(Ordering::SeqCst);
            records.lock().push((status, headers, serde_json::from_str(&body).unwrap()));
            if status == HANG {
                std::future::pending::<()>().await;
            }
            StatusCode::from_u16(status).unwrap()
        };
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("key"), "a signing key for tests").unwrap();
        Self {
            server: TestServer::start(Router::new().route("/hooks/secret", post(handler))),
            status,
            calls,
            directory,
        }
    }

    fn channel(&self, name: &str, settings: &str) -> String {
        let url = self.server.url();
        let ca = self.server.egress().ca.unwrap();
        let key = self.directory.path().join("key");
        format!(
            "[[notify]]\nname = {name:?}\nurl = \"{url}/hooks/secret\"\nca = {ca:?}\nkey_file = {key:?}\n\
             networks = [\"127.0.0.1\"]\n{settings}\n"
        )
    }

    fn respond(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// Waits for `count` accepted requests and returns their bodies.
    async fn accepted(&self, count: usize) -> Vec<Value> {
        eventually(|| {
            let calls = self.calls.lock();
            let bodies: Vec<Value> = calls.iter().filter(|call| call.0 == 200).map(|call| call.2.clone()).collect();
            (bodies.len() >= count).then_some(bodies)
        })
        .await
    }
}

fn parse(settings: &str) -> Result<Vec<ChannelConfig>, String> {
    #[derive(Deserialize)]
    struct File {
        notify: Vec<ChannelConfig>,
    }
    let file: File = toml::from_str(settings).map_err(|error| error.to_string())?;
    crate::validate(&file.notify).map_err(|error| error.to_string())?;
    Ok(file.notify)
}

fn alert(title: &str, label: &str) -> AlertForm {
    let title = title.to_owned();
    let label = label.to_owned();
    let to = vec!["EE".to_owned()];
    AlertForm { title, label, to, severity: "high".into(), ..AlertForm::default() }
}

fn text(body: &Value) -> &str {
    body["text"].as_str().unwrap()
}

fn titles(bodies: &[Value]) -> Vec<&str> {
    bodies.iter().map(|body| body["cresset"]["content"]["alert"]["title"].as_str().unwrap_or("withheld")).collect()
}

async fn eventually<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = look() {
            return value;
        }
        assert!(began.elapsed() < DEADLINE, "waited in vain");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
