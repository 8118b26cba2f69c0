//! The built-in data, warning lists and a hub's own values.

use std::sync::Arc;

use cresset_interop::Format;
use cresset_interop::benign::{BenignCategory, Guard, IndexedLists, LocalValues, SiteChecker, SiteError};
use cresset_interop::indicator::indicators;
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::warninglist::{WarningList, WarningLists};
use cresset_interop::observable::Observable;
use cresset_protocol::ids::Country;
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use serde_json::json;

fn reason(guard: &Guard, value: &str) -> Option<String> {
    guard.check(&Observable::read(value)).map(|reason| reason.to_string())
}

fn assert_guarded(guard: &Guard, values: &str) {
    let passed = Vec::from_iter(values.split_whitespace().filter(|value| reason(guard, value).is_none()));
    assert!(passed.is_empty(), "not guarded: {passed:?}");
}

fn assert_listable(guard: &Guard, values: &str) {
    let guarded = Vec::from_iter(values.split_whitespace().filter_map(|value| Some((value, reason(guard, value)?))));
    assert!(guarded.is_empty(), "guarded: {guarded:?}");
}

fn list(name: &str, kind: &str, entries: &[&str]) -> WarningList {
    WarningList::parse(json!({ "name": name, "type": kind, "list": entries }).to_string().as_bytes()).unwrap()
}

fn values(texts: &str) -> Vec<Observable> {
    texts.split_whitespace().map(Observable::read).collect()
}

#[test]
fn each_built_in_category_gives_its_reason() {
    let guard = Guard::default();
    for (value, expected) in [
        ("co.uk", "a public suffix"),
        ("github.io", "a public suffix"),
        ("192.168.1.1", "part of 192.168.0.0/16, which is reserved for a special purpose"),
        ("52.0.0.0/8", "a very wide network"),
        ("198.41.0.4", "a root name server"),
        ("198.41.0.0/24", "too broad: part of it is a root name server"),
        ("8.8.8.8", "a public DNS resolver"),
        ("Google[.]com", "one of the most used domains"),
        ("hxxps://google.com:443", "part of google.com, which is one of the most used domains"),
        ("sharepoint.com", "shared hosting"),
        ("europa.eu", "a domain of the EU institutions"),
        ("D41D8CD98F00B204E9800998ECF8427E", "the hash of an empty file"),
    ] {
        assert_eq!(reason(&guard, value).as_deref(), Some(expected), "{value}");
    }
}

#[test]
fn other_spellings_and_neighbours_of_benign_values_are_guarded() {
    assert_guarded(
        &Guard::default(),
        "0.0.0.0 0.0.0.0/0 ::/0 ::1 fe80::1 fd00::5 100.64.3.4 169.254.1.1 255.255.255.255 ::ffff:8.8.8.8 104.16.0.0/13 2a00::/16
         104.16.1.1 8.8.8.0/24 8.8.4.4:53 [2001:4860:4860::8888]:53 2001:7fd::1 a.root-servers.net dns.quad9.net gv.at www.gv.at
         kawasaki.jp in-addr.arpa 10.in-addr.arpa localhost.localdomain ec.europa.eu download.windowsupdate.com www.google.com
         google.com:443 https://www.google.com/ http://user@google.com:8080/ http://8.8.8.8/ http://192.168.1.1/admin
         http://localhost/x http://[::1]:80/x s3.amazonaws.com www.wordpress.com example.com
         e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
    );
}

#[test]
fn pages_tenants_and_documentation_values_are_listable() {
    assert_listable(
        &Guard::default(),
        "https://docs.google.com/forms/d/abc https://github.com/a/b/raw/x.exe https://www.google.com/?q=x http://104.16.1.1/gate.php
         https://google.com@evil.example/ m06-tenant.github.io m06-tenant.duckdns.org m06-tenant.sharepoint.com
         m06-tenant.s3.amazonaws.com ec2-203-0-113-7.compute-1.amazonaws.com a.m06-tenant.wordpress.com m06-tenant.co.uk
         google.com.evil.example not-google-m06.com sender@gmail.com evil.example evil.test evil.example.com
         192.0.2.1 198.51.100.0/24 203.0.113.7 2001:db8::/32 0cc175b9c0f1b6a831c399e269772661",
    );
}

#[test]
fn a_wildcard_is_guarded_like_its_domain() {
    let guard = Guard::default();
    for (type_name, value, is_guarded) in [
        ("domain", "*.google.com", true),
        ("hostname", " *.Europa[.]eu", true),
        ("domain|ip", "*.co.uk|203.0.113.7", true),
        ("domain", "*.evil.example", false),
    ] {
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "type": type_name, "value": value, "to_ids": true }],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
        let indicator = indicators(&MispSchema, &view).next().unwrap();
        let is_warned = view.units().iter().any(|unit| guard.check_unit(&MispSchema, &unit).is_some());
        assert_eq!((guard.check_indicator(&indicator).is_some(), is_warned), (is_guarded, is_guarded), "{value}");
        let wildcard = cresset_interop::blocklist::values(&indicator).pop().unwrap();
        assert_eq!(wildcard.form.is_benign(&wildcard.text, &guard), is_guarded, "{value}");
    }
}

#[test]
fn the_generated_data_is_read_to_its_end() {
    let mut text = String::new();
    let mut data =
        flate2::read::GzDecoder::new(&include_bytes!("../../src/formats/benign/data/misp-warninglists.txt.gz")[..]);
    std::io::Read::read_to_string(&mut data, &mut text).unwrap();
    let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('[')));
    assert!(lines.len() > 50_000);
    assert_guarded(&Guard::default(), &lines.join(" "));
}

#[test]
fn warning_lists_guard_their_hosts_without_hiding_pages_and_tenants() {
    let lists = WarningLists::new(vec![
        list("Top 3 sites", "hostname", &["shop.example", "pages.example"]),
        list("Top hosts", "string", &["api.cdn.example", "198.51.100.9", "0cc175b9c0f1b6a831c399e269772661"]),
        list("Known dynamic DNS domains", "hostname", &[".pages.example", ".dyn.example"]),
        list("Partners", "hostname", &["partner.example", "github.com"]),
        list("Resolvers", "cidr", &["203.0.113.8/29"]),
        list("Abuse desks", "regex", &["/^abuse@/"]),
    ]);
    let guard = Guard::new(Arc::new(IndexedLists::new(lists)), &LocalValues::default());
    assert_guarded(
        &guard,
        "shop.example a.shop.example https://shop.example/ pages.example dyn.example www.dyn.example api.cdn.example cdn.example
         198.51.100.9 0cc175b9c0f1b6a831c399e269772661 a.partner.example https://a.partner.example/login 203.0.113.9
         203.0.113.0/24 abuse@evil.example",
    );
    assert_listable(
        &guard,
        "https://shop.example/phish tenant.pages.example tenant.dyn.example other.cdn.example https://github.com/a/b 203.0.113.16
         sales@evil.example",
    );
    assert_eq!(reason(&guard, "cdn.example").unwrap(), "too broad: part of it is on the warning list `Top hosts`");
}

#[test]
fn own_values_are_guarded_with_their_parents_and_exceptions_are_narrow() {
    let mut local = LocalValues {
        own: values("at.hub.example 198.18.7.0/24"),
        constituents: values("grid.example duckdns.org"),
        benign: values("203.0.113.53 https://files.example/tool.exe"),
        ..LocalValues::default()
    };
    local.allowed = values("old.grid.example 198.18.0.0/15 8.8.4.4");
    let guard = Guard::new(Arc::new(IndexedLists::default()), &local);
    assert_guarded(
        &guard,
        "at.hub.example api.at.hub.example hub.example cert@at.hub.example vpn.grid.example 203.0.113.53 203.0.113.0/24
         https://files.example/tool.exe 198.18.7.1 8.8.8.8 a.old.grid.example",
    );
    assert_listable(
        &guard,
        "ee.hub.example https://grid.example/phish m06-tenant.duckdns.org old.grid.example https://old.grid.example/ 198.18.0.0/15
         198.18.9.1 8.8.4.4 8.8.4.4:53 files.example",
    );
    assert_eq!(guard.check(&Observable::read("203.0.113.53")).unwrap().category, BenignCategory::Operator);
    assert_eq!(guard.generation(), Guard::new(Arc::default(), &local).generation());
    assert_ne!(guard.generation(), Guard::default().generation());
}

#[test]
fn national_sites_are_guarded_with_their_logins_but_not_their_imitations() {
    let guard = Guard::default();
    assert_guarded(
        &guard,
        "id-austria.gv.at luxtrust.lu smart-id.com mitid.dk oesterreich.gv.at guichet.lu eesti.ee finanzonline.bmf.gv.at
         sparkasse.at spuerkeess.lu swedbank.ee raiffeisen.at cert.at circl.lu cert.ee cert.pl
         login.sparkasse.at tara.ria.ee https://ebanking.bov.com/ taxisnet.mof.gov.cy:443 nias.gov.hr impots.gouv.fr
         ecas.ec.europa.eu www.eib.org skjernbank.dk",
    );
    assert_listable(
        &guard,
        "g51.bad.example m06-id-austria-gv.at luxtrust.lu.bad.example m06-mitid.dk https://www.eesti.ee/uploads/a.exe
         https://login.gov.pl/?next=bad.example sender@cert.at m06-tenant.splet.arnes.si",
    );
    assert_eq!(reason(&guard, "a.luxtrust.lu").unwrap(), "part of luxtrust.lu, which is a known e-ID site (LU)");
}

#[test]
fn every_listed_site_is_guarded() {
    let files = [
        include_str!("../../src/formats/benign/data/national.txt"),
        include_str!("../../src/formats/benign/data/wikidata-banks.txt"),
        include_str!("../../src/formats/benign/data/shared.txt"),
    ];
    let guard = Guard::default();
    for line in files.into_iter().flat_map(str::lines) {
        if !line.starts_with(['#', '[']) {
            assert_guarded(&guard, &line.replace('?', ""));
        }
    }
}

#[test]
fn shared_tunnel_hosts_and_front_ends_are_guarded_but_not_tenants_and_rented_addresses() {
    let guard = Guard::default();
    assert_guarded(
        &guard,
        "0.tcp.ngrok.io 2.tcp.eu.ngrok.io 4.tcp.eu.ngrok.io:14522 ngrok.io serveo.net 142.250.185.78 19.ip.gl.ply.gg bore.pub
         a.pinggy.io localhost.run 2a00:1450:4001:80b::200e 157.240.0.35 20.190.160.14 13.32.27.1 140.82.121.4",
    );
    assert_listable(
        &guard,
        "invented-tenant-52.ngrok-free.app m06.eu.ngrok.io m06.serveo.net m06.gl.at.ply.gg m06.a.free.pinggy.link m06.lhr.life
         m06-1.portmap.host m06.trycloudflare.com http://0.tcp.ngrok.io:14522/a.exe 34.89.201.77 3.120.77.41 20.52.141.77
         172.232.77.41",
    );
}

#[test]
fn a_declaration_is_limited_in_what_it_names_and_in_size() {
    let checker = || SiteChecker::new(Country::parse("AT").unwrap());
    for (site, expected) in [
        ("m06-bank.at", Ok(())),
        ("m06-bank.com", Ok(())),
        ("203.0.113.0/24", Ok(())),
        ("co.at", Err(SiteError::Shared(BenignCategory::PublicSuffix))),
        ("github.io", Err(SiteError::Shared(BenignCategory::PublicSuffix))),
        ("serveo.net", Err(SiteError::Shared(BenignCategory::SharedHosting))),
        ("pc.corp.local", Err(SiteError::Shared(BenignCategory::SpecialPurpose))),
        ("10.1.2.3", Err(SiteError::Shared(BenignCategory::SpecialPurpose))),
        ("m06-bank.lu", Err(SiteError::OtherState)),
        ("203.0.112.0/23", Err(SiteError::TooWide(24))),
        ("2001:db8::/47", Err(SiteError::TooWide(48))),
        ("https://m06-bank.at/login", Err(SiteError::NotASite)),
    ] {
        assert_eq!(checker().check(&Observable::read(site)), expected, "{site}");
    }
    for (pattern, limit) in [("m06-N.at", 5_000), ("m06-N.com", 200), ("2001:db8::N", 64)] {
        let mut checker = checker();
        let sites = (0..limit + 5).map(|number| Observable::read(&pattern.replace('N', &number.to_string())));
        assert_eq!(sites.filter(|site| checker.check(site).is_ok()).count(), limit);
    }
}
