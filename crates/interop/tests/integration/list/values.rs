//! Tests that vendors' list formats are read, and that context is not mistaken for indicators.

use super::{check, listed};

const MD5: &str = "0123456789abcdef0123456789abcdef";

/// As [`check`], with `#md5` for a hash.
#[track_caller]
fn check_with_hash(cases: &[(&str, &str)]) {
    let cases: Vec<_> =
        cases.iter().map(|(list, event)| (list.replace("#md5", MD5), event.replace("#md5", MD5))).collect();
    check(&cases.iter().map(|(list, event)| (list.as_str(), event.as_str())).collect::<Vec<_>>());
}

#[test]
fn prefixes_bullets_and_other_syntaxes_are_read() {
    check_with_hash(&[
        (
            "MD5:#md5\nDomain: a.example\nC2 203.0.113.1\n1. b.example\n",
            "md5 #md5; domain a.example; ip-dst 203.0.113.1; domain b.example",
        ),
        ("x86: #md5\n- File size: 7,077 bytes\n- File name: My invoice.zip\n", "md5 #md5; ~filename My invoice.zip"),
        (
            "[Adblock Plus 2.0]\n! title\n||a.example^\n||b.example^$third-party\n@@||c.example^\n",
            "domain a.example; domain b.example; ~domain c.example (marked as harmless in the source)",
        ),
        (
            "127.0.0.1 localhost.localdomain\n::1 localhost\n0.0.0.0 0.0.0.0\n0.0.0.0 a.example b.example\n:: c.example\n",
            "domain a.example; domain b.example; domain c.example",
        ),
        (
            "a\\.example\nb [.] example\nhttp://c.example[/]p\n*.d.example\n203.0.113[.10\n203[.]0[.]113[.]2[:]443\n",
            "domain a.example; domain b.example; url http://c.example/p; hostname *.d.example; ip-dst 203.0.113.10; \
             ip-dst|port 203.0.113.2|443",
        ),
        (
            "- 203.0.113[.]1 port 443 - a[.]example - HTTPS\n",
            "ip-dst 203.0.113.1 (port 443 - HTTPS); domain a.example (port 443 - HTTPS)",
        ),
        (
            "- The loader checks its address at echo[.]example, which is a public service.\n- `++a[.]example++`\n",
            "domain a.example",
        ),
    ]);
}

#[test]
fn tables_are_read_as_vendors_write_them() {
    check_with_hash(&[
        (
            "# \"first_seen_utc\",\"md5_hash\",\"reporter\",\"file_name\"\n\"2026-12-01 10:00:00\", \"#md5\", \"someone\", \"a.exe\"\n",
            "md5 #md5 first_seen=2026-12-01T10:00:00Z last_seen=2026-12-01T10:00:00Z; \
             ~filename a.exe first_seen=2026-12-01T10:00:00Z last_seen=2026-12-01T10:00:00Z",
        ),
        (
            "#domain,ioc\na.example b.example,Possible C2\nc.example,Possible C2\n",
            "domain a.example; domain b.example; domain c.example",
        ),
        (
            "Indicator,Data,Note\nDescription,https://news.vendor.example/a,Wave\nmd5,#md5,Loader\ndomain,a.example,C2\ndomain,see mail,\n",
            "~link https://news.vendor.example/a (Wave); md5 #md5 (Loader); domain a.example (C2)",
        ),
        (
            "# Wave\n\n| MD5 | Filename | Detection |\n|---|---|---|\n| `#md5` | a.one | Win32/Agent.A |\n\n## Network\n\n\
             | Domain | Note |\n|:--|:--|\n| a[.]example<br>b[.]example | C2 |\n",
            "md5 #md5; ~filename a.one; domain a.example (C2); domain b.example (C2)",
        ),
        (
            "= Wave\n|===\n|IP |Description\n|`203.0.113[.]1`\n|C2 of the loader\n|===\n",
            "ip-dst 203.0.113.1 (C2 of the loader)",
        ),
        ("203.0.113.1,ipaddress,Scanner\na.zip,hostname,C2\n", "ip-dst 203.0.113.1; domain a.zip"),
        (
            "IOC,Valid From,Valid Until\na.example,2020-01-01T01:00:00+01:00,31.01.2020\nb.example,01/02/2020,\nc.example,43831,\n",
            "domain a.example first_seen=2020-01-01T00:00:00Z last_seen=2020-01-31T23:59:59Z valid_until=2020-01-31T23:59:59Z; \
             domain b.example; \
             domain c.example first_seen=2020-01-01T00:00:00Z last_seen=2020-01-01T00:00:00Z",
        ),
    ]);
}

#[test]
fn context_is_not_an_indicator() {
    check_with_hash(&[
        (
            "Wave 12\nhttps://vendor.example/wave-12/\na.example\n",
            "~link https://vendor.example/wave-12/; domain a.example",
        ),
        ("a.example\nReferences:\n- https://vendor.example/12\n", "domain a.example; ~link https://vendor.example/12"),
        ("https://a.example/news/\nhttps://b.example/\n", "url https://a.example/news/; url https://b.example/"),
        (
            "indicator,verdict\na.example,malicious\nb.example,benign\n",
            "domain a.example; ~domain b.example (marked as harmless in the source)",
        ),
        (
            "a.example (legitimate site)\nb.example fake of a legitimate site\n",
            "~domain a.example (legitimate site); domain b.example (fake of a legitimate site)",
        ),
        ("Benign decoy\nMD5\n#md5\nC2\na.example\n", "~md5 #md5 (marked as harmless in the source); domain a.example"),
        ("a.example (serves clean.bat)\n", "domain a.example (serves clean.bat)"),
        ("#md5  notes.one\n", "md5 #md5 (notes.one)"),
        ("a.example\nTrojan.Agent.BR\npayload.ocx\n", "domain a.example; ~text Trojan.Agent.BR; ~filename payload.ocx"),
        (
            "type,value\nimphash,#md5\nJA3S,#md5\nCertificate MD5,#md5\nmutex,Global.a.Lock\nDetection name,Trojan.Examplebot\n",
            "imphash #md5; ja3-fingerprint-md5 #md5; x509-fingerprint-md5 #md5; mutex Global.a.Lock; ~text Trojan.Examplebot",
        ),
        ("JA3 fingerprints:\n#md5\n", "ja3-fingerprint-md5 #md5"),
    ]);
}

#[test]
fn what_is_ambiguous_is_listed_and_not_for_detection() {
    let (_, attributes, notes) = listed(b"login.zip\nbanco.com.py\nlogin2[.]zip\nDomains:\nevil.sh\n");
    assert_eq!(attributes, ["~filename login.zip", "domain banco.com.py", "domain login2.zip", "domain evil.sh"]);
    assert!(
        notes.len() == 1 && notes[0].starts_with("line 1 was read as a file name, but could be a domain"),
        "{notes:?}"
    );
}

#[test]
fn ranges_stay_ranges() {
    check(&[
        (
            "203.0.113.220-203.0.113.223\n203.0.113.224 - 203.0.113.228\n",
            "ip-dst 203.0.113.220/30; ip-dst 203.0.113.224/30; ip-dst 203.0.113.228",
        ),
        (
            "203.0.113.232/255.255.255.252\n203.0.113.240 255.255.255.248\n203.0.113.8-15\n",
            "ip-dst 203.0.113.232/30; ip-dst 203.0.113.240/29; ip-dst 203.0.113.8/29",
        ),
        (
            "203.0.113.0\t203.0.113.255\t24\n198.51.100.0\t198.51.100.255\t24\n",
            "ip-dst 203.0.113.0/24; ip-dst 198.51.100.0/24",
        ),
        ("start_ip,end_ip\n2001:db8::,2001:db8::ff\n", "ip-dst 2001:db8::/120"),
        // `010` is 8 to some programs.
        ("203.000.113.228\n203.0.113.010\n", "ip-dst 203.0.113.228"),
    ]);
}

#[test]
fn a_header_is_split_after_a_keyword_with_a_digit() {
    let list = "domain,C2Domains\na.example,\"ns1.b.example ns2.b.example\"\n";
    check(&[(list, "domain a.example; hostname ns1.b.example; hostname ns2.b.example")]);
    check(&[("domain,C2_Proxy,C2 via proxy\na.example,b.example,c.example\n", "domain a.example; domain b.example")]);
}

#[test]
fn an_unreadable_value_after_its_key_is_named() {
    let (_, attributes, notes) = listed(b"---\n  - url: a.example\n  - url: b.nosuchending\n  - url: c.example\n");
    assert_eq!(attributes, ["domain a.example", "domain c.example"]);
    assert_eq!(notes, ["line 3 is not understood and not shared: `- url: b.nosuchending`"]);
}

#[test]
fn no_further_value_of_a_cell_is_lost_silently() {
    let beacons = "c2_ip\tdomains\n192.0.2.8\ta.example,/jquery.js,b.example,/view/\n";
    check(&[(beacons, "ip-dst 192.0.2.8; domain a.example; domain b.example")]);

    let (_, attributes, notes) = listed(b"domain,comment\na.example mimics bank.example,Shop\n");
    assert_eq!(attributes.len(), 1);
    assert_eq!(notes, ["line 2 has a cell that is not understood and not shared: `bank.example`"]);
}

#[test]
fn a_value_that_cannot_exist_is_named_and_not_shared() {
    for (list, line) in [
        ("type,value\nhostname,a.example\nhostname,gate.tor2web.s\n", "line 3"),
        ("a.example\n40%40%@b.example\n", "line 2"),
        ("0.0.0.0 a.example\n0.0.0.0 user@b.example\n", "line 2"),
    ] {
        let (_, attributes, notes) = listed(list.as_bytes());
        assert!(matches!(&attributes[..], [only] if only.ends_with(" a.example")), "{attributes:?}");
        assert!(notes.iter().any(|note| note.starts_with(line)), "{list}: {notes:?}");
    }
}

#[test]
fn words_without_a_dot_do_not_make_a_list_of_names_ambiguous() {
    let names: String = (0..60).map(|number| format!("h{number}.example\n")).collect();
    let ids: String = (0..20).map(|number| format!("vid_{number}\n")).collect();
    let (_, attributes, _) = listed(format!("{names}login.zip\n{ids}").as_bytes());
    assert!(attributes.contains(&"domain login.zip".to_owned()), "{attributes:?}");
}

#[test]
fn comments_do_not_crowd_out_a_lost_value() {
    let banner = "# We update this list when we can.\n".repeat(22);
    let (_, _, notes) = listed(format!("{banner}a.example\n198.51.100.999\n").as_bytes());
    assert_eq!(notes[0], "line 24 is not understood and not shared: `198.51.100.999`");
    assert_eq!(notes[1], "line 1 is a comment, which is not shared: `# We update this list when we can.`");
    assert_eq!(notes[21..], ["also not understood and not shared: lines 21-22"]);
}

#[test]
fn a_feed_names_the_rows_that_block_nothing() {
    let list = "type,value,comment\ndomain,a.example,C2\nfilename,a.exe,\ndomain,b.example,legitimate\n";
    let notes = super::known_feeds::import_edition(list).unwrap().notes;
    assert!(notes.iter().any(|note| note.starts_with("shared as context") && note.ends_with("lines 3-4")), "{notes:?}");
}
