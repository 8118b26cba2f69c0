//! A hub that has lost its data keys reports that in every interface.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn lost_data_keys_show_in_status_metrics_and_searches() {
    let mut keys = std::path::PathBuf::new();
    let bench = Bench::configured(|config| keys = config.data_keys_dir()).await;
    bench.publish(layered()).await;
    let key = bench.account(AccountKind::Organisation, &[]);
    let known = json!({ "value": value(0) });
    let unknown = json!({ "value": "unknown.example.org" });
    let (parts, _) = bench.ask(&key, "POST", "/attributes/restSearch", &unknown).await;
    assert!(parts.status == StatusCode::OK && !parts.headers.contains_key("x-cresset-incomplete"));

    std::fs::remove_dir_all(keys).unwrap();
    let Bench { alone, accounts, router: old, folder } = bench;
    drop(old);
    let mut bench = Bench { alone: alone.restart().await, accounts, router: Router::new(), folder };
    bench.reopen();
    let status = bench.alone.node.control.status.collect_status().await.unwrap();
    assert_eq!(
        (status.unreadable_objects, bench.alone.node.control.status.collect_metrics().unreadable.objects),
        (1, 1)
    );
    assert!(status.warnings[0].contains("1 stored object cannot be read"), "{:?}", status.warnings);
    for question in [&known, &unknown] {
        let (parts, body) = bench.ask(&key, "POST", "/attributes/restSearch", question).await;
        assert!(parts.status == StatusCode::SERVICE_UNAVAILABLE && body.contains("cannot read"), "{body}");
    }

    // What can be read is served, with the warning.
    let mut other = event(SECRET, "After the loss", "tlp:green");
    other["Attribute"] = json!([{ "type": "domain", "category": "Network activity", "value": value(0) }]);
    bench.publish(other).await;
    let (parts, body) = bench.ask(&key, "POST", "/attributes/restSearch", &known).await;
    assert!(parts.status == StatusCode::OK && body.contains("After the loss"), "{body}");
    assert!(header(&parts, "x-cresset-incomplete").contains("cannot read"));
    let (parts, _) = bench.ask("no key", "POST", "/attributes/restSearch", &known).await;
    assert!(!parts.headers.contains_key("x-cresset-incomplete"));
}
