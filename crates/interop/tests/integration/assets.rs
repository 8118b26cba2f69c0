//! Tests for asset files and for matching objects against them.

use cresset_interop::Format;
use cresset_interop::assets::{Asset, AssetKind, Assets, Product, VictimUnits, read_file};
use cresset_interop::intake::Position;
use cresset_interop::intelmq::{Batch, IntelMqFormat};
use cresset_interop::misp::MispFormat;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

fn assets(lines: &str) -> Assets {
    read_file(lines.as_bytes().to_vec()).unwrap()
}

fn listed(assets: &Assets) -> Vec<String> {
    assets.entries().iter().map(Asset::to_string).collect()
}

#[test]
fn entries_are_read_as_people_write_them_and_again_as_they_are_stored() {
    use AssetKind::{Domain, Network, Product};
    for (kind, written, canonical) in [
        (Network, " 198.51.100.0/24 ", "198.51.100.0/24"),
        (Network, "198.51.100.0 - 198.51.100.255", "198.51.100.0/24"),
        (Network, "198.51.100.0/255.255.255.0", "198.51.100.0/24"),
        (Network, "198.51.100.0 255.255.255.128", "198.51.100.0/25"),
        (Network, "198.51.*.*", "198.51.0.0/16"),
        (Network, "198.51.100.10-20", "198.51.100.10-198.51.100.20"),
        (Network, "198.51.100.7/32", "198.51.100.7"),
        (Network, "2001:DB8:0::/48", "2001:db8::/48"),
        (Network, "as 64500", "AS64500"),
        (Domain, "*.Grid.Example.", "grid.example"),
        (Domain, "https://bücher.example/", "xn--bcher-kva.example"),
        (Domain, "@bmi.gv.at", "bmi.gv.at"),
        (Product, "Fortinet  FortiOS 7.2.4", "fortinet fortios 7.2.4"),
        (Product, "pkg:maven/org.Apache/log4j@2.14.1", "pkg:maven/org.Apache/log4j@2.14.1"),
    ] {
        let asset = Asset::read(kind, written).unwrap();
        assert_eq!(asset.to_string(), canonical);
        assert_eq!(Asset::from_canonical(kind, canonical.to_owned()), Some(asset));
    }
}

#[test]
fn what_is_invalid_or_not_of_one_organisation_is_refused_with_its_reason() {
    use AssetKind::{Domain, Network, Product};
    for (kind, written, reason) in [
        (Network, "198.51.100.0/33", "is not a network"),
        (Network, "198.51.100.7/24", "write 198.51.100.0/24 or 198.51.100.7"),
        (Network, "198.51.100.9-198.51.100.1", "is not a range"),
        (Network, "0.0.0.0/0", "is wider"),
        (Network, "::/0", "is wider"),
        (Network, "10.1.0.0/16", "private or reserved"),
        (Network, "fd00::/48", "private or reserved"),
        (Network, "AS65001", "private or reserved"),
        (Domain, "co.uk", "is a public suffix"),
        (Domain, "github.io", "is a public suffix"),
        (Domain, "corp.local", "no public top-level domain"),
        (Domain, "https://hoster.example/grid", "is not a domain"),
        (Product, "cpe:2.3:a:fortinet:*", "is not the CPE name"),
        (Product, "pkg:pypi", "is not a package URL"),
        (Product, "7.2.4", "is not a product"),
    ] {
        let error = Asset::read(kind, written).unwrap_err().to_string();
        assert!(error.contains(written) && error.contains(reason), "{error}");
    }
}

#[test]
fn products_give_vendor_name_and_version() {
    for (text, expected) in [
        ("cpe:2.3:o:Fortinet:fortios:7.2.4:*:*:*:*:*:*:*", (Some("fortinet"), "fortios", Some("7.2.4"))),
        (r"cpe:2.3:a:notepad-plus-plus:notepad\+\+:*", (Some("notepad-plus-plus"), "notepad++", None)),
        ("cpe:/a:notepad-plus-plus:notepad%2b%2b:8.1", (Some("notepad-plus-plus"), "notepad++", Some("8.1"))),
        ("pkg:npm/%40angular/core@17.0.1?x=1", (Some("@angular"), "core", Some("17.0.1"))),
        ("Palo Alto PAN-OS v10.2", (None, "palo alto pan-os", Some("10.2"))),
        ("Microsoft Windows 10", (None, "microsoft windows 10", None)),
        ("PostgreSQL@16", (None, "postgresql", Some("16"))),
    ] {
        let product = Product::read(text).unwrap();
        assert_eq!((product.vendor.as_deref(), product.name.as_str(), product.version.as_deref()), expected);
    }
}

#[test]
fn a_value_is_inside_only_as_a_whole() {
    let assets = assets("198.51.100.0/25\n198.51.100.128/25\n2001:db8::/48\nAS64500\ngrid.example\nnginx");
    let covers = |text: &str| assets.covers(&Observable::read(text));
    for inside in [
        "198.51.100.255",
        "198.51.100.0/24",
        "::ffff:198.51.100.7",
        "[2001:db8::7]:443",
        "AS64500",
        "jane@mail.GRID.example",
        "https://www.grid.example/login",
    ] {
        assert!(covers(inside), "{inside}");
    }
    for outside in [
        "198.51.101.0",
        "198.51.100.0/23",
        "2001:db8:1::",
        "AS64501",
        "smartgrid.example",
        "grid.example.evil.example",
        "nginx",
    ] {
        assert!(!covers(outside), "{outside}");
    }
}

#[test]
fn a_file_is_a_list_or_a_table_and_names_its_faulty_line() {
    let expected = ["198.51.100.0/24", "203.0.113.0/24", "grid.example", "fortinet fortios"];
    let list = "# ours\r\n198.51.100.0/24 203.0.113.0/24 # data centres\r\n\r\ngrid.example, Fortinet FortiOS\r\n";
    let table = "\u{feff}Site;Networks;Domain;Products\nA;\"198.51.100.0/24\n203.0.113.0/24\";grid.example\nB;;;Fortinet FortiOS\n";
    assert_eq!(listed(&assets(list)), expected);
    assert_eq!(listed(&assets(table)), expected);
    let error = read_file(b"grid.example\n\n198.51.100.300\n".to_vec()).unwrap_err();
    assert_eq!(error.position, Some(Position { line: 3, column: 1 }));
}

/// The values that an organisation sees of a document, if policy shows everything.
fn seen(format: &dyn Format, document: &str, lines: &str) -> String {
    let object = format.parse(document.as_bytes()).unwrap();
    let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([1; 32])).unwrap();
    let victims = VictimUnits::of(format.schema(), &view, |_, _, _| true);
    let exposures = victims.select(&assets(lines));
    let view = view.only(victims.filter(format.schema(), &exposures));
    let mut values = Vec::new();
    for unit in view.units().iter() {
        values.extend(unit.attributes.iter().map(|field| field.value.clone()));
    }
    values.join(" ")
}

#[track_caller]
fn check(seen: &str, shown: &[&str], hidden: &[&str]) {
    shown.iter().for_each(|text| assert!(seen.contains(text), "{text} is missing from {seen}"));
    hidden.iter().for_each(|text| assert!(!seen.contains(text), "{text} is in {seen}"));
}

fn batch(notify: Option<&str>, events: &[Value]) -> String {
    let notify = notify.map(|code| Country::parse(code).unwrap());
    let batch =
        Batch { uuid: ObjectUuid([1; 16]), timestamp: Some(1), feed: None, default_tlp: Some(Tlp::Green), notify };
    batch.write(&Vec::from_iter(events.iter().map(Value::to_string)).join(","))
}

#[test]
fn an_event_about_a_victim_is_shown_whole_or_not_at_all_also_in_a_notification() {
    let infected = |ip: &str, name: &str, user: &str| {
        json!({
            "classification.type": "infected-system", "source.ip": ip, "source.reverse_dns": name, "source.account": user,
            "source.local_hostname": format!("pc-of-{user}"), "source.geolocation.cc": "AT", "destination.ip": "192.0.2.66",
        })
    };
    let events =
        [infected("198.51.100.7", "dsl.provider.example", "alice"), infected("203.0.113.9", "vpn.bank.example", "bob")];
    let alice = ["198.51.100.7", "dsl.provider", "pc-of-alice"];
    let bob = ["203.0.113.9", "vpn.bank", "bob"];
    for notify in [None, Some("AT")] {
        let document = batch(notify, &events);
        check(&seen(&IntelMqFormat, &document, "198.51.100.0/24"), &alice, &bob);
        check(&seen(&IntelMqFormat, &document, "bank.example"), &bob, &alice);
        // Whoever hosts the attacker's server does not learn its victims.
        check(&seen(&IntelMqFormat, &document, "192.0.2.0/24"), &["Batch"], &["alice", "bob"]);
    }
}

#[test]
fn an_attack_shows_its_target_only_to_the_target() {
    let attack = json!({ "classification.type": "brute-force", "source.ip": "203.0.113.9", "destination.ip": "198.51.100.7", "destination.account": "alice" });
    let document = batch(None, &[attack]);
    check(&seen(&IntelMqFormat, &document, "198.51.100.0/24"), &["203.0.113.9", "198.51.100.7", "alice"], &[]);
    check(&seen(&IntelMqFormat, &document, "203.0.113.0/24"), &["203.0.113.9"], &["198.51.100.7", "alice"]);
}

#[test]
fn a_name_follows_the_addresses_of_its_object_unless_they_are_of_several_victims() {
    let uuid = |number: u8| ObjectUuid([number; 16]).hyphenated();
    let attribute = |number: u8, kind: &str, value: &str, comment: &str| json!({ "uuid": uuid(number), "type": kind, "category": "Targeting data", "value": value, "comment": comment });
    let object = |number: u8, comment: &str, attributes: Vec<Value>| json!({ "uuid": uuid(number), "name": "victim", "comment": comment, "Attribute": attributes });
    let document = json!({ "Event": {
        "uuid": uuid(1), "timestamp": "1790000000", "info": "Intrusions", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [
            { "uuid": uuid(2), "type": "domain", "category": "Network activity", "value": "evil.example" },
            attribute(3, "target-org", "Some Hospital", ""),
        ],
        "Object": [
            object(10, "first", vec![
                attribute(11, "ip-dst", "198.51.100.7", "reached from 203.0.113.9"),
                attribute(12, "target-org", "Alpine Grid", ""),
                attribute(13, "ip-dst", "10.1.2.3", ""),
            ]),
            object(20, "both of them", vec![
                attribute(21, "ip-dst", "198.51.100.8", ""),
                attribute(22, "ip-dst", "203.0.113.9", ""),
                attribute(23, "target-org", "River Bank", ""),
            ]),
        ],
    }});
    check(
        &seen(&MispFormat, &document.to_string(), "198.51.100.0/24"),
        &["evil.example", "198.51.100.7", "Alpine Grid", "10.1.2.3", "first", "198.51.100.8", uuid(20).as_str()],
        &["203.0.113.9", "River Bank", "Some Hospital", "both of them"],
    );
}

#[test]
fn the_comma_before_a_legal_form_separates_no_products() {
    let listed = Asset::read_list(AssetKind::Product, "Acme Co.,Ltd. Pump 1.2, Incus, Rival, Inc. Valve").unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(Asset::to_string)),
        ["acme co. ltd. pump 1.2", "incus", "rival inc. valve"]
    );
}
