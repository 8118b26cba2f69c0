//! Each kind of list, and MISP's own lists.

use std::path::PathBuf;

use serde_json::json;

use super::{WarningList, WarningListError, WarningLists};

fn list(kind: &str, entries: &[&str]) -> WarningList {
    let list = json!({ "name": kind, "description": "d", "version": 3, "type": kind, "list": entries });
    WarningList::parse(list.to_string().as_bytes()).unwrap()
}

fn check(list: &WarningList, type_name: &str, value: &str, entry: Option<&str>) {
    assert_eq!(list.find(type_name, value).as_deref(), entry, "{type_name} {value}");
}

#[test]
fn each_kind_compares_in_its_own_way() {
    let whole = list("string", &["Google.com", "d41d8cd98f00b204e9800998ecf8427e"]);
    check(&whole, "domain", "google[.]com", Some("google.com"));
    check(&whole, "domain", "www.google.com", None);
    check(&whole, "filename|md5", "x.exe|D41D8CD98F00B204E9800998ECF8427E", Some("d41d8cd98f00b204e9800998ecf8427e"));

    let part = list("substring", &["sandbox", ""]);
    check(&part, "url", "https://evil.example/SandBox/1", Some("sandbox"));
    check(&part, "url", "https://evil.example/", None);
    assert_eq!(part.unusable, 1);

    let hosts = list("hostname", &[".amazonaws.com", "bücher.example"]);
    check(&hosts, "url", "https://s3.AmazonAWS.com/x", Some("amazonaws.com"));
    check(&hosts, "domain", "notamazonaws.com", None);
    check(&hosts, "hostname", "www.xn--bcher-kva.example", Some("xn--bcher-kva.example"));

    let networks = list("cidr", &["192.0.2.0/24", "192.0.2.128/25", "198.51.100.7", "2001:DB8::/32", "nonsense"]);
    check(&networks, "ip-dst", "192.0.2.1", Some("192.0.2.0/24"));
    check(&networks, "ip-dst|port", "192.0.2.200|443", Some("192.0.2.128/25"));
    check(&networks, "ip-src", "198.51.100.7", Some("198.51.100.7/32"));
    check(&networks, "ip-src", "2001:db8:5::1", Some("2001:db8::/32"));
    check(&networks, "ip-src", "192.0.2.64/26", Some("192.0.2.0/24"));
    check(&networks, "ip-src", "192.0.0.0/16", None);
    assert_eq!(networks.unusable, 1);

    let expressions = list("regex", &[r"/^(abuse|noc)\@.*\..*$/i", "/(?=x)y/", "no expression", "/(a{900}){900}/"]);
    check(&expressions, "email-src", "Abuse@isp.example", Some(r"/^(abuse|noc)\@.*\..*$/i"));
    check(&expressions, "email-src", "jane@isp.example", None);
    assert_eq!(expressions.unusable, 3);
}

#[test]
fn a_list_is_for_the_types_that_it_names() {
    let json =
        json!({ "name": "n", "type": "string", "list": ["a.example"], "matching_attributes": ["domain", "domain|ip"] });
    let list = WarningList::parse(json.to_string().as_bytes()).unwrap();
    check(&list, "domain|ip", "a.example|192.0.2.1", Some("a.example"));
    check(&list, "text", "a.example", None);
    assert_eq!(WarningLists::new(vec![list]).find_untyped("a.example").len(), 1);
}

#[test]
fn of_two_versions_the_newer_one_counts() {
    let version = |version: u64, entry: &str| {
        let json = json!({ "name": "n", "type": "string", "version": version, "list": [entry] });
        WarningList::parse(json.to_string().as_bytes()).unwrap()
    };
    let lists = WarningLists::new(vec![version(1, "old"), version(2, "new"), version(1, "older")]);
    assert_eq!(lists.iter().map(|list| list.version).collect::<Vec<_>>(), [2]);
    assert!(lists.find("text", "old").is_empty() && !lists.is_empty());
}

#[test]
fn what_is_no_list_is_refused() {
    let parse = |json: &str| WarningList::parse(json.as_bytes());
    assert!(matches!(parse(r#"{"name": " ", "type": "string", "list": []}"#), Err(WarningListError::Nameless)));
    for json in [
        "",
        "[]",
        r#"{"name": "n", "list": []}"#,
        r#"{"name": "n", "type": "fuzzy", "list": []}"#,
        r#"{"name": "n", "type": "cidr", "list": [1]}"#,
    ] {
        assert!(matches!(parse(json), Err(WarningListError::Format(_))), "{json}");
    }
}

/// Lists as MISP publishes them, among the shared test data.
#[test]
fn published_lists_are_read_and_find_what_is_on_them() {
    let Some(lists) = cresset_test_support::find_test_data("corpus/misp-warninglists/lists") else { return };
    let folders = std::fs::read_dir(lists).unwrap();
    let read = |path: PathBuf| WarningList::parse(&std::fs::read(path).unwrap()).unwrap();
    let lists: Vec<WarningList> = folders.map(|folder| read(folder.unwrap().path().join("list.json"))).collect();
    assert!(lists.len() > 50 && lists.iter().all(|list| list.unusable == 0 && list.len > 0));
    let lists = WarningLists::new(lists);
    let found = |type_name: &str, value: &str| !lists.find(type_name, value).is_empty();
    assert!(found("ip-dst", "10.1.2.3") && found("md5", "d41d8cd98f00b204e9800998ecf8427e"));
    assert!(found("email-src", "abuse@isp.example") && found("domain", "s3.amazonaws.com"));
    assert!(!found("ip-dst", "203.0.114.7") && !found("domain", "beacon.evil.example"));
}
