//! Tests that equivalent spellings have one canonical form, and that different values stay different.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{KeyRange, Observable, SearchValue, in_text, of_value, plain_value, tokens};

/// Asserts that the first text is the canonical form of all the others.
fn same(kind: &str, texts: &[&str]) {
    for text in texts {
        let read = Observable::read(text);
        assert_eq!((read.to_string().as_str(), read.kind()), (texts[0], kind), "{text:?}");
        assert_eq!(read.key(), Observable::read(texts[0]).key(), "{text:?}");
    }
}

fn other(one: &str, two: &str) {
    assert_ne!(Observable::read(one).key(), Observable::read(two).key(), "{one} {two}");
}

#[test]
fn typographic_quotes_are_no_part_of_a_value() {
    for value in ["a.bad.example", "*.bad.example", "a@bad.example", "http://bad.example/a", "192.0.2.1"] {
        for (open, close) in [("“", "”"), ("„", "“"), ("‘", "’"), ("«\u{a0}", "\u{a0}»")] {
            assert_eq!(Observable::read(&format!("{open}{value}{close}")), Observable::read(value));
        }
    }
}

#[test]
fn a_wildcard_is_found_by_itself_its_domain_and_the_names_that_it_covers() {
    let stored = of_value("hostname", "*.G.bad[.]example");
    let finds = |text: &str| stored.iter().any(|value| SearchValue::read(text).accepts(value));
    for text in ["*.g.bad.example", "g.bad.example", "a.b.g.bad.example", "*.bad.example"] {
        assert!(finds(text), "{text}");
    }
    assert!(!finds("bad.example") && !finds("h.bad.example"));
}

#[test]
fn spellings_of_one_thing_are_one() {
    same(
        "IPv4 address",
        &[
            "198.51.100.7",
            "198[.]51[.]100[.]7",
            " 198.51.100.7\u{200b}",
            "::ffff:198.51.100.7",
            "198.51.100.7/32",
            "１９８.51.100.7",
        ],
    );
    same("IPv6 address", &["2001:db8::1", "2001:0DB8:0::0001", "[2001:db8::1]", "2001:db8::1/128"]);
    same("network", &["198.51.100.0/24", "198.51.100.77/24", "::ffff:198.51.100.0/120", "198.51.100[.]0/24"]);
    same("port of a host", &["evil.example:443", "EVIL[.]example:443", "evil.example.|443"]);
    same("port of a host", &["[2001:db8::1]:443", "2001:db8::1|443"]);
    same("domain", &["evil.example", "EVIL.Example.", "evil(dot)example", "ev\u{ad}il.example", "ｅｖｉｌ。example"]);
    same("domain", &["xn--bcher-kva.example", "bücher.example", "BÜCHER.example", "XN--BCHER-KVA.example"]);
    same("domain", &["_dmarc.evil.example", "_DMARC.evil.example"]);
    same(
        "URL",
        &[
            "http://evil.example/a",
            "hxxp://EVIL[.]example:80/a",
            "meow://evil.example/a#top",
            "evil.example/a",
            "http://evil.example./%61",
            "http://evil.example/x/../a",
        ],
    );
    same("URL", &["tcp://evil.example:4444", "TCP://EVIL.example:4444"]);
    same("URL", &["http://198.51.100.7/", "http://0xc6.51.100.7", "http://[::ffff:198.51.100.7]/"]);
    same(
        "e-mail address",
        &["a.b@evil.example", "A.B@Evil[.]example", "mailto:a.b@evil.example", "a.b[at]evil.example"],
    );
    same("e-mail address", &["ab@xn--bcher-kva.example", "a\u{200d}b@bücher.example"]);
    same("MD5 digest", &["d41d8cd98f00b204e9800998ecf8427e", "D41D8CD98F00B204E9800998ECF8427E"]);
    same("vulnerability", &["CVE-2026-0001", "cve-2026-0001", "CVE\u{2011}2026\u{2011}0001"]);
    same("autonomous system", &["AS64500", "as64500", "ASN 64500"]);
    same("text", &["some mutex", "Some Mutex ", "some\tmutex"]);
}

#[test]
fn a_spelling_is_read_alike_for_searches_exports_prose_and_erasure() {
    let names = [
        "a[.bad[.example",
        "a.]bad.]example",
        "a [.] bad [.] example",
        "a (dot) bad (dot) example",
        "<a.bad.example>",
        "\"a.bad.example\"",
        "a.bad.example,",
        r"a\.bad\.example",
        r"a\[.\]bad\[.\]example",
    ];
    let urls = ["hxxp[s]://a.bad.example/a", "https://a.bad.example[/]a", "<https:[//]a.bad.example/a>"];
    let mailboxes = ["a [at] bad.example", "a%40bad.example", "<a@bad[.example>,"];
    for (type_name, plain, spellings) in [
        ("domain", "a.bad.example", &names[..]),
        ("url", "https://a.bad.example/a", &urls[..]),
        ("email-src", "a@bad.example", &mailboxes[..]),
    ] {
        for spelling in spellings {
            assert_eq!(Observable::read(spelling).to_string(), plain, "{spelling}");
            assert!(finds(spelling, type_name, plain) && finds(plain, type_name, spelling), "{spelling}");
            assert_eq!(plain_value(type_name, spelling).as_deref(), Some(plain), "{spelling}");
            let sentence = format!("We saw {spelling} twice");
            assert_eq!(in_text(&sentence).next(), Some(Observable::read(plain)), "{spelling}");
            assert!(tokens(&sentence).map(|token| token.text).collect::<String>().contains(plain), "{spelling}");
            let earlier_key = Observable::Text((*spelling).to_owned()).index_key();
            assert!(SearchValue::read(spelling).index_keys().contains(&earlier_key), "{spelling}");
        }
    }
    assert!(finds("https://a.bad.example/a,", "url", "https://a.bad.example/a"));
    assert_eq!(Observable::read("*bad.example*").kind(), "text");
}

#[test]
fn a_country_code_and_a_defanged_full_stop_join_nothing() {
    for text in ["also hit 198.51.100.7 (AT) today", "It was seen[.] 198[.]51[.]100[.]7 replied"] {
        assert_eq!(in_text(text).last(), Some(Observable::read("198.51.100.7")), "{text}");
        assert!(tokens(text).map(|token| token.text).collect::<String>().contains(" 198.51.100.7 "), "{text}");
    }
}

#[test]
fn things_that_look_alike_are_two() {
    // Cyrillic а, and a zero.
    other("apple.example", "\u{430}pple.example");
    other("google.example", "g00gle.example");
    other("http://evil.example/A", "http://evil.example/a");
    other("http://evil.example/a", "https://evil.example/a");
    other("http://evil.example/a%2Fb", "http://evil.example/a/b");
    other("evil.example", "evil.example.org");
    other("198.51.100.7", "198.51.100.70");
    other("CVE-2026-0001", "CVE-2026-00001");
    // Some programs read `051` as octal, so this address is ambiguous.
    assert_eq!(Observable::read("198.051.100.7").kind(), "text");
    for text in ["999.1.1.1", "a..example", "-", "", "@evil.example", "CVE-26-1", "AS", "http://", "evil"] {
        assert_eq!(Observable::read(text).kind(), "text", "{text}");
    }
}

#[test]
fn types_say_what_a_value_is() {
    let check = |type_name: &str, value: &str, expected: &[&str]| {
        let found: BTreeSet<String> =
            of_value(type_name, value).iter().map(|found| format!("{}: {found}", found.kind())).collect();
        assert_eq!(found, expected.iter().map(|text| (*text).to_owned()).collect(), "{type_name} {value}");
    };
    check("filename", r"C:\Temp\Evil.exe", &[r"file name: c:\temp\evil.exe", "file name: evil.exe"]);
    check(
        "ip-dst|port",
        "198.51.100.7|443",
        &["IPv4 address: 198.51.100.7", "port of a host: 198.51.100.7:443", "text: 443"],
    );
    check(
        "domain|ip",
        "evil.example|198.51.100.7",
        &["domain: evil.example", "IPv4 address: 198.51.100.7", "text: evil.example|198.51.100.7"],
    );
    check("url", "hxxp://evil.example/a", &["URL: http://evil.example/a", "domain: evil.example"]);
    check("email-src", "a@evil.example", &["e-mail address: a@evil.example", "domain: evil.example"]);
    check("AS", "64500", &["autonomous system: AS64500"]);
    check("ssdeep", "3:AbC:dE", &["ssdeep hash: 3:AbC:dE"]);
}

/// Whether a search for `sought` finds `value`, both by index key and by direct matching.
fn finds(sought: &str, type_name: &str, value: &str) -> bool {
    let search = SearchValue::read(sought);
    let held = of_value(type_name, value);
    let accepted = held.iter().any(|observable| search.accepts(observable));
    let in_index = held.iter().map(Observable::key).any(|key| {
        search.keys().iter().any(|range| match range {
            KeyRange::Exactly(exact) => key == *exact,
            KeyRange::Prefix(prefix) => key.starts_with(prefix.as_str()),
        })
    });
    assert!(in_index || !accepted, "{sought} accepts {value} and its keys miss it");
    accepted
}

#[test]
fn a_network_finds_its_addresses_and_an_address_its_networks() {
    for (sought, type_name, value) in [
        ("198.51.100.0/24", "ip-dst", "198.51.100.7"),
        ("198.51.100.0/25", "ip-dst", "198.51.100.127"),
        ("198.51.96.0/21", "ip-src|port", "198.51.100.7|443"),
        ("198.51.100.0/24", "ip-dst", "198.51.100.64/26"),
        ("198.51.100.64/26", "ip-dst", "198.51.100.0/24"),
        ("198.51.100.7", "ip-dst", "198.51.0.0/16"),
        ("2001:db8::/33", "ip-dst", "2001:db8:7fff::1"),
        ("2001:db8::1", "ip-dst", "2001:db8::/32"),
        ("198.51.100.7", "url", "http://198.51.100.7/a"),
        ("*.evil.example", "hostname", "www.evil.example"),
        (".evil.example", "url", "https://a.b.evil.example/"),
        ("evil.exe", "filename|md5", "Evil.exe|d41d8cd98f00b204e9800998ecf8427e"),
        ("evil.exe|d41d8cd98f00b204e9800998ecf8427e", "malware-sample", "evil.exe|d41d8cd98f00b204e9800998ecf8427e"),
    ] {
        assert!(finds(sought, type_name, value), "{sought} {value}");
    }
    for (sought, type_name, value) in [
        ("198.51.100.0/25", "ip-dst", "198.51.100.128"),
        ("2001:db8::/33", "ip-dst", "2001:db8:8000::1"),
        ("198.51.100.7", "ip-dst", "198.51.101.0/24"),
        ("*.evil.example", "domain", "evil.example"),
        ("*.evil.example", "domain", "notevil.example"),
        ("evil.example", "domain", "www.evil.example"),
    ] {
        assert!(!finds(sought, type_name, value), "{sought} {value}");
    }
}

#[test]
fn long_values_have_short_keys_of_their_own() {
    let url = |end: &str| format!("http://evil.example/{}{end}", "a".repeat(5_000));
    let one = Observable::read(&url("1")).key();
    let two = Observable::read(&url("2")).key();
    assert!(one.len() <= 300 && one != two);
    assert_eq!(Observable::read(&"(".repeat(100_000)).key().len(), 300);
}

/// Random mixtures of fragments that occur in observables.
fn pieces() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        Just("http://"),
        Just("hxxp"),
        Just("://"),
        Just("[.]"),
        Just("(dot)"),
        Just("["),
        Just("]"),
        Just("."),
        Just("evil"),
        Just("example"),
        Just("198.51.100.7"),
        Just("/24"),
        Just("::"),
        Just(":443"),
        Just("@"),
        Just("%41"),
        Just("%"),
        Just("4"),
        Just("1"),
        Just("\\"),
        Just("/"),
        Just(".."),
        Just("#"),
        Just("?"),
        Just("\u{200d}"),
        Just("\u{212a}"),
        Just("\u{130}"),
        Just("ß"),
        Just("。"),
        Just("xn--"),
        Just("-"),
        Just(" "),
        Just("|"),
        Just("AS"),
        Just("3:"),
        Just("\t"),
    ];
    prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn the_form_of_a_value_is_read_as_the_same(text in pieces()) {
        let read = Observable::read(&text);
        prop_assert_eq!(&Observable::read(&read.to_string()), &read);
        prop_assert!(SearchValue::read(&text).keys().len() <= 130);
    }

    #[test]
    fn any_text_is_read(text in any::<String>()) {
        let read = Observable::read(&text);
        prop_assert_eq!(&Observable::read(&read.to_string()), &read);
    }
}

proptest::proptest! {
    #[test]
    fn a_canonical_name_is_no_other_kind_of_value(text in "((as|asn1|cve-2024-1234|0x7f|[a-f0-9]{32}|[0-9]{1,3}|[a1_-]{1,3})[.]?){1,5}") {
        assert_eq!(Observable::read(&text), Observable::read_any_spelling(&text));
    }
}
