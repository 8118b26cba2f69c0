//! Known feeds, and the columns that change what a row means in any feed.

use cresset_interop::feed::FeedOptions;
use cresset_interop::intake::IntakeError;
use cresset_interop::{KnownFeed, KnownFeeds, ListOptions};

use super::{RenderedList, check, import, import_with};

const PHISHTANK: &str = "phish_id,url,phish_detail_url,submission_time,verified,verification_time,online,target";

pub(super) fn import_edition(text: &str) -> Result<RenderedList, IntakeError> {
    let options = ListOptions { feed: Some(FeedOptions::parse("any", None)?), ..ListOptions::default() };
    import_with(text.as_bytes(), &options)
}

#[track_caller]
fn check_feed(name: &str, text: &str, expected: &[&str]) {
    let list = import_edition(text).unwrap();
    assert_eq!(list.attributes, expected);
    assert!(list.layout.column_rows()[0].1.ends_with(&format!("(known feed {name})")), "{:?}", list.layout);
}

#[test]
fn an_imitated_brand_is_no_victim() {
    let row = "1,http://a.example/target,http://lists.example/1,,yes,,yes,Target";
    check_feed("phishtank", &format!("{PHISHTANK}\n{row}\n"), &["url http://a.example/target"]);
    assert_eq!(import_edition(&format!("{PHISHTANK},tlp\n{row},red\n")).unwrap().tags, "tlp:red");

    let brands = b"url,target\nhttp://a.example/x,Riverbank\n";
    assert_eq!(import(brands, &["target=ignore"]).unwrap().attributes, ["url http://a.example/x"]);
    let hosts = "url,target\nhttp://a.example/x,192.0.2.8\n";
    check(&[(hosts, "url http://a.example/x; ~target-machine 192.0.2.8")]);
    assert!(import(hosts.as_bytes(), &["target=ignore"]).is_err());
}

#[test]
fn removed_rows_are_not_for_detection() {
    let expected = ["domain a.example", "~domain b.example source:state=\"removed\""];
    let list =
        "PozycjaRejestru\tAdresDomeny\tDataWpisu\tDataWykreslenia\n1\ta.example\t\t\n2\tb.example\t\t2026-01-02\n";
    check_feed("cert-pl", list, &expected);

    for (header, listed, removed) in [
        ("delete_date", "", "2026-01-02"),
        ("RemovedAt", "0000-00-00", "01/02/2026"),
        ("deleted", "", "2026-01-02"),
        ("status", "active", "Removed"),
        ("state", "listed", "delisted"),
        ("action", "add", "remove"),
        ("is_active", "1", "0"),
    ] {
        check(&[(&format!("domain,{header}\na.example,{listed}\nb.example,{removed}\n"), &expected.join("; "))]);
    }
    assert!(import_edition("domain,status\na.example,parked\n").unwrap().notes.concat().contains("`parked`"));
}

#[test]
fn the_later_of_a_listing_and_a_removal_counts() {
    for (removed_on, is_listed) in [("2026-01-01", true), ("2026-01-03", false)] {
        let removal = format!("a.example,removed,{removed_on}\n");
        let listing = "a.example,active,2026-01-02\n";
        for rows in [[&removal, listing], [listing, &removal]] {
            let list = import_edition(&format!("domain,status,date\n{}", rows.concat())).unwrap();
            assert_eq!(list.attributes == ["domain a.example"], is_listed, "{rows:?}");
        }
    }
}

#[test]
fn an_offline_row_ages_from_its_own_date() {
    let list = "# Dateadded (UTC),URL,URL_status,Threat,Host,IPaddress,ASnumber,Country\n\
                2019-03-01,http://a.example/x,offline,malware_download,a.example,192.0.2.8,64500,AT\n";
    let expected = ["url http://a.example/x", "~domain a.example", "~ip-dst 192.0.2.8"].map(|value| {
        format!("{value} source:state=\"offline\" first_seen=2019-03-01T00:00:00Z last_seen=2019-03-01T00:00:00Z")
    });
    check_feed("urlhaus", list, &expected.each_ref().map(String::as_str));
    check(&[
        ("url,host,status\nhttp://a.example/x,a.example,online\n", "url http://a.example/x; ~domain a.example"),
        ("domain,date\na.example,01.03.2019\u{a0}10:00:00\n", "domain a.example last_seen=2019-03-01T10:00:00Z"),
    ]);
    check(&[("domain,status\na.example,offline\n", "~domain a.example source:state=\"offline\"")]);
}

#[test]
fn defaced_sites_stay_national() {
    let list = "add_date,attacker,domain,ip_address,hackmode,redefacement,defacement_id,country_code\n\
                ,crew,http://school.example/,192.0.2.8,SQL Injection,no,1,at\n";
    check_feed("zone-h", list, &["~target-external http://school.example/", "~target-machine 192.0.2.8"]);
    assert!(import(list.as_bytes(), &["domain=url"]).is_err());
    check(&[("domain,defacer\nschool.example,crew\n", "~target-machine school.example")]);
}

#[test]
fn family_confidence_port_and_type_are_kept() {
    check_feed(
        "feodo",
        "first_seen_utc,dst_ip,dst_port,c2_status,last_online,malware\n\
         ,192.0.2.8,443,online,2026-01-01,Heron\n,192.0.2.9,80,offline,2022-01-01,\n",
        &[
            "ip-dst|port 192.0.2.8|443 malware:Heron",
            "ip-dst|port 192.0.2.9|80 source:state=\"offline\" last_seen=2022-01-01T00:00:00Z",
        ],
    );
    check_feed(
        "threatfox",
        "# first_seen_utc,ioc_id,ioc_value,ioc_type,threat_type,fk_malware,malware_alias,malware_printable,last_seen_utc,\
         confidence_level,is_compromised,reference,tags,anonymous,reporter\n\
         ,1,192.0.2.8:443,ip:port,botnet_cc,win.heron,None,Heron RAT,,75,False,https://lists.example/1,c2,0,ann\n",
        &["ip-dst|port 192.0.2.8|443 malware:Heron RAT source:confidence=\"75\""],
    );

    let sha1 = "9c".repeat(20);
    check_feed(
        "sslbl",
        &format!("# Listingdate,SHA1,Listingreason\n,{sha1},Heron C&C\n"),
        &[&format!("x509-fingerprint-sha1 {sha1} malware:Heron")],
    );
    let header = "# first_seen_utc,sha256_hash,md5_hash,sha1_hash,reporter,file_name,file_type_guess,mime_type,signature,\
                  clamav,vtpercent,imphash,ssdeep,tlsh";
    check_feed(
        "malwarebazaar",
        &format!("{header}\n,,,{sha1},ann,,exe,,Heron,,,,,\n"),
        &[&format!("sha1 {sha1} malware:Heron")],
    );

    check(&[
        (
            "domain,family,confidence\na.example,Heron,High\n",
            "domain a.example malware:Heron source:confidence=\"high\"",
        ),
        ("domain,family\na.example,Heron at school.example\nb.example,unknown\n", "domain a.example; domain b.example"),
        ("ip,port\n192.0.2.8,22\n", "ip-dst 192.0.2.8"),
    ]);
}

#[test]
fn a_hacked_host_is_tagged() {
    let header = "first_seen_utc,ioc_id,ioc_value,ioc_type,threat_type,fk_malware,malware_alias,malware_printable,\
                  last_seen_utc,confidence_level,reference,tags,anonymous,reporter";
    let row = |host: &str| format!(",1,{host},domain,payload_delivery,,,,,,,,0,ann");
    let list = format!("# {header},is_compromised\n{},True\n{},False\n", row("a.example"), row("b.example"));
    check_feed("threatfox", &list, &["domain a.example source:host=\"compromised\"", "domain b.example"]);
    assert!(!import_edition(&list).unwrap().notes.concat().contains("is_compromised"));
    check_feed("threatfox", &format!("# {header}\n{}\n", row("a.example")), &["domain a.example"]);

    let record = r#"[{"id":"1","ioc":"a.example","ioc_type":"domain","threat_type":"payload_delivery","malware":null,
        "malware_printable":null,"malware_alias":null,"confidence_level":null,"is_compromised":true,"first_seen":null,
        "last_seen":null,"reference":null,"reporter":"ann","tags":null}]"#;
    check_feed("threatfox", record, &["domain a.example source:host=\"compromised\""]);
}

#[test]
fn entries_have_the_addresses_and_terms_of_their_providers() {
    let table = KnownFeeds::with_entries(&[]).unwrap();
    let url = |name: &str| table.get(name).unwrap().url.clone();
    let terms = |name: &str| table.get(name).unwrap().terms.clone().unwrap();
    for (name, host) in [("urlhaus", "urlhaus-api"), ("threatfox", "threatfox-api"), ("malwarebazaar", "mb-api")] {
        assert_eq!(url(name), Some(format!("https://{host}.abuse.ch/v2/files/exports/{{key}}/recent.csv")));
        assert!(terms(name).contains("consent"));
    }
    assert_eq!(url("phishtank").unwrap(), "https://data.phishtank.com/data/{key}/online-valid.csv");
    assert_eq!(url("alienvault-reputation"), None);
    assert!(terms("openphish").contains("Non-commercial"));
}

#[test]
fn rarer_layouts_are_read() {
    check_feed(
        "alienvault-reputation",
        "192.0.2.8#3#2#Scanning Host#GB#Leeds#53.8,-1.5#11\n",
        &["ip-dst 192.0.2.8 (Scanning Host)"],
    );
    check_feed(
        "ponmocup",
        "/ a.example http://a.example/x school.example\n",
        &["domain a.example", "url http://a.example/x", "~target-machine school.example"],
    );
    check(&[(
        "source ip,type,threat type,source asn\n192.0.2.8,phishing,,64500\n192.0.2.9,compromised,,64500\n",
        "ip-src 192.0.2.8; ~target-machine 192.0.2.9",
    )]);
}

#[test]
fn an_operator_adds_and_overrides_entries() {
    let parse = |text: &str| toml::from_str::<KnownFeed>(text);
    let added = parse("name = 'partner'\n[[layout]]\ncolumns = ['nest=domain', 'bird=malware', 'ring']").unwrap();
    let mirror = parse("name = 'feodo'\nurl = 'https://mirror.example/'").unwrap();
    assert!(KnownFeeds::with_entries(&[added.clone(), added.clone()]).is_err());
    assert!(parse("name = 'a'\n[[layout]]\ncolumns = ['nest=nonsense']").is_err());

    let table = KnownFeeds::with_entries(&[added, mirror]).unwrap();
    let feodo = table.get("feodo").unwrap();
    assert_eq!((feodo.url.as_deref(), feodo.every.as_deref()), (Some("https://mirror.example/"), Some("1h")));

    table.install();
    check_feed("partner", "Ring;Nest;Bird\nb.example;a.example;Heron\n", &["domain a.example malware:Heron"]);
    check_feed("partner", r#"[{"nest":"a.example","bird":null,"ring":1}]"#, &["domain a.example"]);
}
