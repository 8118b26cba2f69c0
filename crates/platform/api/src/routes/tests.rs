use std::ops::ControlFlow;
use std::time::Duration;

use axum::extract::ConnectInfo;
use cresset_hub::activity::{Activity, RecordIndex};
use cresset_hub::startup::fixture::TestHub;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::ActionKind;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;

const USER: u32 = 4_711;

struct Socket {
    hub: TestHub,
    context: RouteContext,
    router: Router,
}

impl Socket {
    async fn serving(routes: Routes<()>) -> Self {
        let hub = TestHub::start(|_| ()).await;
        let context = RouteContext::new(&hub.services);
        Self { hub, router: routes.finish().layer(Extension(context.clone())), context }
    }

    async fn send(&self, method: &str, target: &str, body: &str) -> (u16, Value) {
        let request = HttpRequest::builder().method(method).uri(target);
        let request = request.extension(ConnectInfo(Caller { uid: Some(USER) })).body(Body::from(body.to_owned()));
        let response = self.router.clone().oneshot(request.unwrap()).await.unwrap();

        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), 1 << 16).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    fn orders(&self) -> Vec<(ActionKind, String)> {
        let mut orders = Vec::new();
        let index = RecordIndex::Subject(Subject::User(USER));
        let unreadable = self.hub.services.log.activity.visit(index, UnixSeconds(0), &mut |record| {
            if let Activity::Order { kind, text, .. } = record.activity {
                orders.push((kind, text));
            }
            ControlFlow::Continue(())
        });
        assert_eq!(unreadable.unwrap(), 0);
        orders
    }
}

fn echo(_: &(), _: &Call, request: Value) -> Result<Value, ServiceError> {
    Ok(request)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_recorded_unless_its_declaration_excuses_it() {
    let routes = Routes::new(())
        .blocking(Operation::post("/v1/new/{id}"), echo)
        .blocking(Operation::post("/v1/backup").recorded_as(ActionKind::Backup).naming("directory"), echo)
        .blocking(Operation::post("/v1/publish").with_dry_run(), echo)
        .blocking(Operation::post("/v1/search").reading(), echo)
        .blocking(Operation::get("/v1/list"), echo)
        .blocking(Operation::get("/v1/copy").recorded_as(ActionKind::Export), echo);
    let socket = Socket::serving(routes).await;

    for (method, target) in [
        ("POST", "/v1/new/7?dry_run=true"),
        ("POST", "/v1/backup?dry_run=true"),
        ("POST", "/v1/publish?title=dry_run=true"),
        ("POST", "/v1/publish?to=LU&dry_run=true"),
        ("POST", "/v1/search"),
        ("GET", "/v1/list"),
        ("GET", "/v1/copy"),
    ] {
        assert_eq!(socket.send(method, target, r#"{"directory": "/b"}"#).await.0, 200, "{target}");
    }
    assert_eq!(socket.send("POST", "/v1/new/8", "{").await.0, 400);

    let expected = [
        (ActionKind::OtherChange, "new 7"),
        (ActionKind::Backup, "backup /b"),
        (ActionKind::OtherChange, "publish"),
        (ActionKind::Export, "copy"),
    ];
    assert_eq!(socket.orders(), expected.map(|(kind, text)| (kind, text.to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_export_counts_as_one_but_an_unfinished_backup_does_not() {
    let hang = async |(), _: Call, ()| std::future::pending::<Result<(), ApiError>>().await;
    let routes = Routes::new(())
        .awaiting(Operation::post_query("/v1/export").recorded_as(ActionKind::Export), hang)
        .awaiting(Operation::post_query("/v1/backup").recorded_as(ActionKind::Backup), hang);
    let socket = Socket::serving(routes).await;

    for target in ["/v1/export", "/v1/backup"] {
        tokio::time::timeout(Duration::from_millis(50), socket.send("POST", target, "")).await.unwrap_err();
    }

    let expected =
        [(ActionKind::Export, "export (outcome unknown)"), (ActionKind::OtherChange, "backup (outcome unknown)")];
    assert_eq!(socket.orders(), expected.map(|(kind, text)| (kind, text.to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_names_its_cause() {
    let routes = Routes::new(())
        .blocking(Operation::post("/v1/small").up_to(4), echo)
        .blocking(Operation::get("/v1/cases/{id}"), |(), call, ()| call.number())
        .awaiting(Operation::post_query("/v1/file"), async |(), mut call, ()| Ok(call.read_upload(9).await?.len()));
    let socket = Socket::serving(routes).await;

    assert_eq!(socket.send("POST", "/v1/small", "1234").await, (200, json!(1234)));
    assert_eq!(socket.send("GET", "/v1/cases/7", "").await, (200, json!(7)));
    assert_eq!(socket.send("POST", "/v1/file", "abc").await, (200, json!(3)));

    for (method, target, body, status, code, cause) in [
        ("POST", "/v1/small", "12345", 413, "too-large", "longer than 4 bytes"),
        ("GET", "/v1/cases/x", "", 400, "refused", "expected a number"),
        ("GET", "/v1/cases/7?all=true", "", 400, "refused", "no query parameters"),
        ("POST", "/v1/file", "0123456789", 413, "too-large", "longer than 9 bytes"),
    ] {
        let (answered, refusal) = socket.send(method, target, body).await;
        assert_eq!((answered, &refusal["code"]), (status, &json!(code)), "{target}");
        assert!(refusal["error"].as_str().unwrap().contains(cause), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_beyond_the_limit_waits_for_its_turn() {
    let read = async |(), mut call: Call, ()| Ok(call.read_upload(9).await?.len());
    let socket = Socket::serving(Routes::new(()).awaiting(Operation::post_query("/v1/file"), read)).await;
    let others = socket.context.uploads.try_acquire_many(UPLOADS_CONCURRENT_MAX as u32).unwrap();

    let mut upload = std::pin::pin!(socket.send("POST", "/v1/file", "abc"));
    tokio::time::timeout(Duration::from_millis(50), upload.as_mut()).await.unwrap_err();
    drop(others);
    assert_eq!(upload.await, (200, json!(3)));
}
