//! Malformed input must neither break the server nor expose data.

use std::future::pending;
use std::io::Read;
use std::time::Duration;

use cresset_misp::UPLOADS_MAX;
use futures::stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;

const TARGETS: [&str; 4] = ["/events/add", "/events/restSearch", "/attributes/restSearch", "/events/index"];

impl Bench {
    async fn send(&self, key: &str, target: &str, body: &[u8]) -> (StatusCode, String) {
        let request = Request::post(target).header("authorization", key).body(Body::from(body.to_vec())).unwrap();
        let (parts, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        let body = axum::body::to_bytes(body, 1 << 26).await.unwrap();
        (parts.status, String::from_utf8(body.to_vec()).unwrap())
    }
}

/// An event that contains the given JSON field.
fn around(field: &str) -> Vec<u8> {
    format!(r#"{{"Event":{{"info":"x","published":true,"Tag":[{{"name":"tlp:green"}}],{field}}}}}"#).into_bytes()
}

/// The JSONTestSuite cases, if the shared test data is available.
fn json_test_suite() -> Vec<(String, Vec<u8>)> {
    let Some(path) = cresset_test_support::find_test_data("vectors/json-test-suite/cases.b64.json.gz") else {
        return Vec::new();
    };
    let file = std::fs::File::open(path).unwrap();
    let mut text = String::new();
    flate2::read::GzDecoder::new(file).read_to_string(&mut text).unwrap();
    let cases: std::collections::BTreeMap<String, String> = serde_json::from_str(&text).unwrap();
    let decode = |encoded: String| data_encoding::BASE64.decode(encoded.as_bytes()).unwrap();
    cases.into_iter().map(|(name, encoded)| (name, decode(encoded))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_means_two_things_is_refused() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    for (field, reason) in [
        (r#""Tag":[{"name":"tlp:clear"}]"#, "duplicate key"),
        (r#""x":{"a":1,"\u0061":2}"#, "duplicate key"),
        (r#""x":"\ud800""#, "lone surrogate"),
        (r#""x":"\udc00\ud800""#, "lone surrogate"),
        (r#""uuid":"../../../etc/passwd""#, "uuid"),
        (r#""uuid":"5f1c2d8e-0d3c-4a3d-9f5e-00000000000%2f""#, "uuid"),
        (&format!(r#""x":{}{}"#, "[".repeat(64), "]".repeat(64)), "nested deeper"),
    ] {
        let (status, text) = bench.send(&writer, "/events/add", &around(field)).await;
        assert!(status == StatusCode::BAD_REQUEST && text.contains(reason), "{field}: {status} {text}");
    }
    let (_, list) = bench.send(&writer, "/events/index", b"{}").await;
    assert_eq!(list, "[]", "what was refused is kept");
}

/// Untrusted text is escaped in every response format.
#[tokio::test(flavor = "multi_thread")]
async fn hostile_texts_are_given_back_as_texts() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let texts = [
        "=cmd|'/c calc'!A1",
        "@SUM(1)",
        "+1",
        "<script>alert(1)</script>",
        "\u{202e}gnp.exe",
        "a\u{0}b",
        "a\nb",
        "a\r\nX-Injected: 1",
        "\u{1b}[2J",
        "' OR 1=1 --",
        "%",
    ];
    let attributes: Vec<Value> = texts
        .iter()
        .map(|text| json!({ "type": "text", "category": "Other", "value": text, "comment": text, "to_ids": true }))
        .collect();
    let field = format!("\"Attribute\":{}", Value::from(attributes));
    let (status, text) = bench.send(&writer, "/events/add", &around(&field)).await;
    assert_eq!(status, StatusCode::OK, "{text}");
    let search = async |format: &str| {
        let asked = json!({ "returnFormat": format }).to_string();
        bench.send(&writer, "/attributes/restSearch", asked.as_bytes()).await.1
    };
    let found: Value = serde_json::from_str(&search("json").await).unwrap();
    let found = found["response"]["Attribute"].as_array().unwrap();
    let values: Vec<&str> = found.iter().map(|attribute| attribute["value"].as_str().unwrap()).collect();
    assert_eq!(values, texts);
    let table = search("csv").await;
    for cell in ["=cmd", "@SUM", "+1"] {
        assert!(!table.contains(&format!(",{cell}")) && !table.contains(&format!(",\"{cell}")), "{table}");
    }
    assert!(!search("text").await.lines().any(|line| line == "b" || line.starts_with("X-Injected")));
    for (pattern, count) in [("' OR 1=1 --", 1), ("<script>%", 1), ("../%", 0)] {
        let asked = json!({ "value": pattern }).to_string();
        let (_, found) = bench.send(&writer, "/attributes/restSearch", asked.as_bytes()).await;
        assert_eq!(found.matches("\"value\"").count(), count, "{pattern}: {found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_of_one_organisation_hold_up_nobody_else() {
    let bench = Bench::open().await;
    let slow = bench.account(AccountKind::Person, &["publishes"]);
    let other = bench.add("Grid SOC", AccountKind::Constituent, &["contributes"], None).key.unwrap();
    let (asked, mut is_asked) = mpsc::channel(UPLOADS_MAX);
    let mut uploads = JoinSet::new();
    for _ in 0..UPLOADS_MAX {
        let asked = asked.clone();
        let never = async move {
            asked.send(()).await.unwrap();
            pending::<std::io::Result<Vec<u8>>>().await
        };
        let request = Request::post("/events/add").header("authorization", &slow);
        uploads.spawn(bench.router.clone().oneshot(request.body(Body::from_stream(stream::once(never))).unwrap()));
    }
    is_asked.recv().await.unwrap();
    // If a second upload were admitted, its body would be read at once.
    assert!(timeout(Duration::from_millis(300), is_asked.recv()).await.is_err(), "one organisation takes all places");
    let event = around(r#""x":1"#);
    let (status, text) = timeout(Duration::from_secs(8), bench.send(&other, "/events/add", &event)).await.unwrap();
    assert_eq!(status, StatusCode::OK, "{text}");
}

mod slow {
    use super::*;

    /// Each attribute that is found repeats the title: 20 GB for all of these.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_search_makes_no_more_than_it_answers() {
        let bench = Bench::open().await;
        let writer = bench.account(AccountKind::Person, &["publishes"]);
        let attributes = vec![json!({ "type": "domain", "value": "a.example" }); 2_500];
        let event = json!({ "info": "x ".repeat(4 << 20), "published": true, "Tag": [{ "name": "tlp:green" }], "Attribute": attributes });
        assert_eq!(bench.send(&writer, "/events/add/metadata:1", event.to_string().as_bytes()).await.0, StatusCode::OK);
        assert_eq!(bench.send(&writer, "/attributes/restSearch", br#"{"limit":1}"#).await.0, StatusCode::OK);
        assert_eq!(bench.send(&writer, "/attributes/restSearch", b"{}").await.0, StatusCode::PAYLOAD_TOO_LARGE);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_event_of_20_000_attributes_is_taken_and_found() {
        const ATTRIBUTES: usize = 20_000;
        let bench = Bench::open().await;
        let writer = bench.account(AccountKind::Person, &["publishes"]);
        let attribute =
            |n| json!({ "type": "domain", "category": "Network activity", "value": format!("h{n}.example.org") });
        let field = format!("\"Attribute\":{}", (0..ATTRIBUTES).map(attribute).collect::<Value>());
        let (status, text) = bench.send(&writer, "/events/add/metadata:1", &around(&field)).await;
        assert_eq!(status, StatusCode::OK, "{text}");
        let (_, found) = bench.send(&writer, "/attributes/restSearch", br#"{"value":"h19999.example.org"}"#).await;
        assert_eq!(found.matches("\"value\"").count(), 1, "{found}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_json_brings_the_server_down_or_shows_more() {
        let bench = Bench::open().await;
        bench.publish(layered()).await;
        let writer = bench.account(AccountKind::Person, &["publishes"]);
        let reader = bench.account(AccountKind::Constituent, &[]);
        let mut cases = json_test_suite();
        cases.extend(
            ["[", "{\"a\":", "{\"Event\":"]
                .map(|open| (format!("{open} 100,000 times"), open.repeat(100_000).into_bytes())),
        );
        cases.push(("every byte".to_owned(), (0..=255).collect()));
        for (name, case) in &cases {
            let inside =
                [br#"{"Event":{"info":"x","published":true,"Tag":[{"name":"tlp:green"}],"x":"#.as_slice(), case, b"}}"];
            for target in TARGETS {
                for (key, body) in [(&writer, case), (&writer, &inside.concat()), (&reader, case)] {
                    let (status, text) = bench.send(key, target, body).await;
                    assert!(!status.is_server_error(), "{name} {target}: {status} {text}");
                    let hidden = if key == &reader { 1 } else { 3 };
                    assert!(!text.contains(&value(hidden)), "{name} {target}: {text}");
                }
            }
        }
        let (status, list) = bench.send(&reader, "/attributes/restSearch", b"{}").await;
        assert!(status.is_success() && list.contains(&value(0)), "the server serves as before: {status} {list}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_short_event_that_would_fill_the_memory_is_refused() {
        let bench = Bench::open().await;
        let writer = bench.account(AccountKind::Person, &["publishes"]);
        let keys: String = (0..2_000).map(|n| format!(r#""{n}":1,"#)).collect();
        for (field, reason) in [
            (
                format!(r#""x":[{{"name":"{}","y":[{}0]}}]"#, "n".repeat(1 << 20), "0,".repeat(50_000)),
                "an element is too large",
            ),
            (format!(r#""Attribute":[{{"x":[{}0]}},{{}}]"#, "0,".repeat(600_000)), "an element is too large"),
            (format!(r#""Object":[{{"Attribute":[{}{{}}]}}]"#, "{},".repeat(40_000)), "an element is too large"),
            (format!(r#"{keys}"x":1"#), "keys in one object"),
        ] {
            let (status, text) = bench.send(&writer, "/events/add", &around(&field)).await;
            assert!(status.is_client_error() && text.contains(reason), "{field:.40}: {status} {text:.200}");
        }
    }
}
