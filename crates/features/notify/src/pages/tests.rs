//! The pages about subscriptions, without a browser. Nothing is sent.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_alerts::{AlertService, Severity};
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::error::ServiceError;
use cresset_ui::fixture::Browser;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::service::Notifier;
use crate::sources::{ConditionSource, HubCondition};

struct Healthy;

impl ConditionSource for Healthy {
    fn list_conditions(&self, _: NotificationTopic) -> Result<Vec<HubCondition>, ServiceError> {
        Ok(Vec::new())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_changes_what_an_inside_channel_reports() {
    let hub = TestGateway::start().await;
    let channel = |name: &str, topic: &str| -> ChannelConfig {
        let url = "https://chat.example/hooks/unshown";
        serde_json::from_value(json!({ "name": name, "subscribe": [topic], "url": url, "key_file": "key" })).unwrap()
    };
    let alerts = Arc::new(AlertService::new(&hub.context));
    let configs = [channel("chat", "peers"), channel("network", "early-warning")];
    let notifier = Arc::new(Notifier::new(&hub.context, alerts.clone(), Arc::new(Healthy), &configs).unwrap());
    let unconfigured = Arc::new(Notifier::new(&hub.context, alerts, Arc::new(Healthy), &[]).unwrap());
    assert!(
        Browser::for_feature(&hub, unconfigured, &[])
            .get("/subscriptions")
            .await
            .text()
            .contains("No notification channels")
    );
    let operator = Browser::for_feature(&hub, notifier.clone(), &[TestPermission::Publishes]);
    let analyst = Browser::for_feature(&hub, notifier.clone(), &[]);
    let path = "/subscriptions/chat";
    let configured = notifier.subscription("chat").unwrap();

    let save = ("action", "save");
    let form = [save, ("subscribe", "alerts"), ("severity", "high"), ("watch", "a.example\r\n\r\n<b>\r\na.example")];
    assert_eq!(analyst.post(path, &form).await.status, StatusCode::FORBIDDEN);
    assert_eq!(operator.post("/subscriptions/network", &form).await.status, StatusCode::UNPROCESSABLE_ENTITY);
    for wrong in [("subscribe", "early-warning"), ("subscribe", "concerns"), ("subscribe", "x"), ("severity", "x")] {
        assert_eq!(operator.post(path, &[save, wrong]).await.status, StatusCode::UNPROCESSABLE_ENTITY);
    }
    for wrong in ["198.51.100.0/33", "198.51.100.300", "2001:db8::/129", "actr:Name", "tag:"] {
        let refused = operator.post(path, &[save, ("watch", &format!("a.example\n{wrong}"))]).await;
        assert!(refused.status == 422 && refused.text().contains(&format!("<code>{wrong}</code>")), "{wrong}");
    }
    assert_eq!(notifier.subscription("chat").unwrap(), configured);

    let opened_before = operator.get(path).await.text();
    let valid =
        "198.51.100.0/24\n198.51.100.7/32\n2001:db8::1\nactor:Name\ntag:tlp:green\nhttp://a.example/\nHKLM:\\Run";
    assert_eq!(operator.post(path, &[save, ("watch", valid)]).await.status, StatusCode::SEE_OTHER);
    let (_, edit_form) = opened_before.split_once("What it reports").unwrap();
    let stale = operator.press(edit_form, path, &form).await;
    assert!(stale.status == 422 && stale.text().contains("this is now “198.51.100.0/24"), "{}", stale.text());

    operator.post(path, &form).await;
    let changed = notifier.subscription("chat").unwrap();
    assert_eq!(
        (changed.topics, changed.severity),
        ([NotificationTopic::Alerts, NotificationTopic::Watch].into(), Some(Severity::High))
    );
    assert_eq!(changed.watch, ["a.example", "<b>"]);
    for target in ["/subscriptions", path] {
        let page = analyst.get(target).await.text();
        assert!(page.contains("Changed by") && page.contains("chat.example") && !page.contains("unshown"), "{page}");
    }
    operator.post(path, &[("action", "reset")]).await;
    assert_eq!(notifier.subscription("chat").unwrap(), configured);
}
