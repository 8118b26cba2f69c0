use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_hub::text::format_utc_time;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::SECONDS_PER_DAY;
use serde_json::json;

use super::{GREEN, TEXT, attribute, event_of, mark_benign, start};

#[tokio::test(flavor = "multi_thread")]
async fn urls_without_a_scheme_are_merged_and_match_nothing_more() {
    let (hub, key) = start().await;
    let urls = [
        "http://files.parcel-help.example/a/b.php",
        "https://files.parcel-help.example/a/b.php",
        "https://a.example/go?to=http://b.example/",
        "http://b.example/*",
        "http://b.example/a?^",
        "https://www.google.com//",
        "http://c.example/ours",
    ];
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &urls.map(|url| attribute("url", url)), GREEN)).await;
    mark_benign(&hub, "https://c.example/ours");
    assert_eq!(hub.get(&key, TEXT).await.text().lines().count(), urls.len());
    let list = hub.get(&key, &format!("{TEXT}?type=url&scheme=false")).await;
    assert_eq!(list.text(), "a.example/go?to=http://b.example/\nfiles.parcel-help.example/a/b.php\n");
    assert_eq!(list.header("x-skipped-elements-count"), "4");
    assert_eq!(hub.get(&key, "/feeds/blocklist/suricata?scheme=false").await.status, StatusCode::BAD_REQUEST);
    assert_eq!(
        crate::blocklist::list::strip_scheme_and_credentials("http://bank.example@a.example/@b"),
        "a.example/@b"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_keeps_the_highest_scores() {
    let (hub, key) = start().await;
    let now = hub.context.hub.now().0;
    let domains = [("a", 25), ("m", 0), ("z", 20), ("y", 20)].map(|(name, days)| {
        let mut domain = attribute("domain", &format!("{name}.example"));
        domain["last_seen"] = json!(format_utc_time(now - days * SECONDS_PER_DAY));
        domain
    });
    hub.publish(MISP_MEDIA_TYPE, event_of(1, now, &domains, GREEN)).await;
    let best = hub.get(&key, &format!("{TEXT}?limit=1")).await;
    assert_eq!(best.text(), "m.example\n");
    assert_eq!([best.header("x-result-count"), best.header("x-truncated-count")], ["1", "3"]);
    let all = hub.get(&key, &format!("{TEXT}?limit=9")).await;
    assert_eq!(all.text(), "m.example\ny.example\nz.example\na.example\n");
    assert_ne!(all.header("etag"), best.header("etag"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_missing_credentials_for_lists_and_rules_are_challenged() {
    let (hub, _) = start().await;
    let anonymous = async |path: &str| hub.send(Request::get(path).body(Body::empty()).unwrap()).await;
    for path in [TEXT, "/feeds/blocklist/rpz", "/feeds/rules/yara"] {
        let response = anonymous(path).await;
        assert_eq!(response.status, StatusCode::UNAUTHORIZED);
        assert_eq!(response.header("www-authenticate"), r#"Basic realm="Cresset""#);
        assert_eq!(hub.get("wrong", path).await.status, StatusCode::FORBIDDEN);
    }
    assert_eq!(anonymous("/events/index").await.status, StatusCode::FORBIDDEN);
}
