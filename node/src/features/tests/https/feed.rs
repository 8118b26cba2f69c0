//! The hub as a MISP feed.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_holds_what_its_reader_may_see() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber+strict")).await;
    let key = bench.account(AccountKind::Constituent, &[]);
    let get = async |target: &str| bench.ask(&key, "GET", target, &Value::Null).await;
    let (parts, manifest) = get("/feed/manifest.json").await;
    let manifest: Value = serde_json::from_str(&manifest).unwrap();
    let uuids: Vec<&String> = manifest.as_object().unwrap().keys().collect();
    assert_eq!((parts.status, uuids), (StatusCode::OK, vec![&LAYERED.to_owned()]));
    assert_eq!(manifest[LAYERED]["timestamp"], 1_790_000_000);

    let (parts, text) = get(&format!("/feed/{LAYERED}.json")).await;
    assert!(parts.status == StatusCode::OK && text.contains(&value(0)) && !text.contains(&value(1)), "{text}");
    for file in [format!("{SECRET}.json"), LAYERED.to_owned(), "hashes.csv".to_owned(), "1.json".to_owned()] {
        assert_eq!(get(&format!("/feed/{file}")).await.0.status, StatusCode::NOT_FOUND, "{file}");
    }
}
