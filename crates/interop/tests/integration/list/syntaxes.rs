//! Block lists in the syntax of a resolver, a browser or a firewall, and the banners of feeds.

use super::{check, event, listed};

const HARMLESS: &str = "(marked as harmless in the source)";

#[test]
fn a_zone_gives_what_it_blocks_without_its_origin() {
    let zone = "$TTL 300\n$ORIGIN rpz.lists.example.\n@ SOA localhost. root.localhost. (\n 1 ;serial\n 1h 1h 1w 120 )\n\
                \tNS ns.lists.example.\n;old.bad.example CNAME .\nd.bad.example CNAME .\n*.d.bad.example CNAME .\n\
                e.example CNAME rpz-drop. ; C2\nf.bad.example.rpz.lists.example. 300 IN CNAME warning.lists.example.\n\
                shop.good.example CNAME rpz-passthru.\n32.9.113.0.203.rpz-ip CNAME .\n48.zz.db8.2001.rpz-ip CNAME *.\n\
                32.1.2.0.192.rpz-client-ip CNAME .\nns.good.example.rpz-nsdname CNAME .\nout.good.example. CNAME .\n\
                $ORIGIN bad.example.rpz.lists.example.\ng A 192.0.2.80\n";
    let expected = format!(
        "domain d.bad.example; hostname e.example (C2); hostname f.bad.example; ~hostname shop.good.example {HARMLESS}; \
         ip-dst 203.0.113.9; ip-dst 2001:db8::/48; hostname g.bad.example"
    );
    check(&[(zone, &expected), (&zone.replace('\n', "\r\n  "), &expected)]);
    assert!(listed(zone.as_bytes()).2.iter().any(|note| note.contains("rpz-nsdname")));
}

#[test]
fn the_one_address_of_a_hosts_file_is_no_indicator() {
    check(&[
        (
            "127.0.0.1 localhost\n203.0.113.253 a.example\n203.0.113.253\tb.zip#C2\n",
            "domain a.example; domain b.zip (C2)",
        ),
        ("fe80::1%lo0 localhost\n0 a.example\n0 b.example\n", "domain a.example; domain b.example"),
        (
            "203.0.113.1 a.example\n203.0.113.2 b.example\n",
            "ip-dst 203.0.113.1; domain a.example; ip-dst 203.0.113.2; domain b.example",
        ),
        (
            "ip\tdomain\n203.0.113.1\ta.example\n203.0.113.1\tb.example\n",
            "ip-dst 203.0.113.1; domain a.example; domain b.example",
        ),
        (&("0.0.0.0 a.example\n".repeat(4) + "192.0.2.1 good.example\n"), "domain a.example"),
    ]);
}

#[test]
fn ad_block_rules_cover_subdomains_but_no_allowed_name() {
    check(&[
        (
            "*.g.bad.example\n*.bad.zip\n||h.bad.example^\n",
            "hostname *.g.bad.example; hostname *.bad.zip; domain h.bad.example",
        ),
        (
            "||a.example/x,y.exe^$all\n||good.example/*/ad.js\n||good.example.\n/ad[0-9]/\n##.clean\n",
            "url http://a.example/x,y.exe",
        ),
        ("||a.example^\n@@||a.example^$domain=b.example\n", "domain a.example"),
        ("||a.example^\n@@|a.example^|\n", &format!("~domain a.example; ~hostname a.example {HARMLESS}")),
        (
            "||a.example^\n@@||ok.a.example^\n||x.ok.a.example^\n",
            &format!(
                "hostname a.example; ~hostname *.a.example; ~domain ok.a.example {HARMLESS}; ~domain x.ok.a.example"
            ),
        ),
    ]);
}

#[test]
fn resolvers_and_proxies_give_their_blocked_names() {
    for list in [
        "address=/a.bad.example/.b.zip/192.0.2.80\n",
        "local=/a.bad.example/\nserver=/b.zip/\n",
        "server:\n local-zone: \"a.bad.example.\" always_nxdomain\nlocal-zone: \"b.zip\" redirect\nlocal-data: \"b.zip A 192.0.2.80\"\n",
        "zone \"a.bad.example\" { type master; file \"db.null.zone\"; };\nzone \"b.zip\" IN {\n type primary;\n file \"x.zone\";\n};\n\
         zone \"good.example\" { type forward; };\n",
        "PRIMARY a.bad.example blocked.host\nPRIMARY b.zip blocked.host\n",
        ".a.bad.example\n.b.zip\n",
        "msFilterList\n-d a.bad.example\n-d b.zip\n",
        "DOMAIN-SUFFIX,a.bad.example,REJECT\nDOMAIN-SUFFIX,b.zip\n",
    ] {
        check(&[(list, "domain a.bad.example; domain b.zip")]);
    }
    for list in
        ["server=/a.example/#\n", "server=/a.example/192.0.2.53\n", "local-zone: a.example always_transparent\n"]
    {
        assert_eq!(event(list), format!("~domain a.example {HARMLESS}"));
    }
}

#[test]
fn firewalls_give_their_blocked_addresses() {
    for list in [
        "create bad hash:net family inet\nadd bad 203.0.113.0/24 timeout 600\n",
        "iptables -A INPUT -s 203.0.113.0/24 -j DROP\niptables -A INPUT ! -s 192.0.2.1 -j DROP\n",
        "-A INPUT -s 203.0.113.0/24 -j DROP\n-A INPUT -d 192.0.2.1 --dport 22 -j DROP\n-A OUTPUT -s 192.0.2.2 -j DROP\n",
        "add element inet filter bad { 203.0.113.0/24 }\n",
        "table <bad> persist { 203.0.113.0/24 }\n",
        "/ip firewall address-list\nadd list=bad address=203.0.113.0/24\n",
        "access-list 101 deny ip 203.0.113.0 0.0.0.255 any\n",
        "deny 203.0.113.0/24;\nallow all;\n",
        "Require not ip 203.0.113.0/24\n",
        "ALL: 203.0.113.0/255.255.255.0\n",
        "ip route add blackhole 203.0.113.0/24\n",
        "hoster.example, Ltd:203.0.113.0-203.0.113.255\n",
        "203.000.113.000/24\n",
    ] {
        check(&[(list, "ip-dst 203.0.113.0/24")]);
    }
    for list in ["add bad 192.0.2.1 nomatch\n", "add whitelist 192.0.2.1\n", "-A INPUT -s 192.0.2.1 -j ACCEPT\n"] {
        assert_eq!(event(list), format!("~ip-dst 192.0.2.1 {HARMLESS}"));
    }
}

#[test]
fn labels_and_victims_count_in_every_syntax() {
    for list in [
        "a.example CNAME . ;TLP:RED\n",
        ";TLP:RED\na.example CNAME .\n",
        "$TTL 300\n@ TXT \"TLP:RED\"\na.example CNAME .\n",
        "0.0.0.0 a.example # RED\n",
        "||a.example^ TLP:RED\n",
        "address=/a.example/ # TLP:RED\n",
        "local-zone: \"a.example\" static TLP:RED\n",
        "add bad 192.0.2.1 comment \"TLP:RED\"\n",
        "add list=TLP:RED address=192.0.2.1\n",
    ] {
        assert!(event(list).contains("tlp:red"), "{list}");
    }
    check(&[
        ("# Victims:\ndeny 192.0.2.1;\n", "~target-machine 192.0.2.1"),
        ("add victims 192.0.2.1\n", "~target-machine 192.0.2.1"),
        ("0.0.0.0 confidential.example\n", "domain confidential.example"),
    ]);
}

#[test]
fn a_url_stays_whole() {
    for (written, url) in [
        (
            "http://a.example/i.php?-UserID&amp;userid=pay@town.example",
            "http://a.example/i.php?-UserID&amp;userid=pay@town.example",
        ),
        ("http://a.example/a,b.php", "http://a.example/a,b.php"),
        ("http://a.example/files/Order 77.exe", "http://a.example/files/Order%2077.exe"),
        ("http://a.example/1;http://b.example/2", "http://a.example/1; url http://b.example/2"),
    ] {
        check(&[
            (&format!("id,url\n1,\"{written}\"\n"), &format!("url {url}")),
            (&format!("{written}\nhttp://c.example/\n"), &format!("url {url}; url http://c.example/")),
        ]);
    }
    check(&[
        ("id,url\n1,http://a.example/x RED\n", "tlp:red; url http://a.example/x"),
        ("id,url\n1,http://a.example/x (offline)\n", "url http://a.example/x"),
        ("http://a.example/x.exe,192.0.2.1\n", "url http://a.example/x.exe; ip-dst 192.0.2.1"),
        ("URL: http://a.example/x second stage\n", "url http://a.example/x (second stage)"),
    ]);
}

#[test]
fn shortened_urls_numeric_paths_and_protocols_are_not_misread() {
    check(&[
        (
            "http://a.example/x\nhttp://b.example/free-coi...\n",
            "url http://a.example/x; ~url http://b.example/free-coi",
        ),
        ("192.0.2.9\n192.0.2.1/1\n198.51.100.0/24\n", "ip-dst 192.0.2.9; ip-dst 198.51.100.0/24"),
        ("c2_ip\tprotocol\n192.0.2.1\tTLS\n", "ip-dst 192.0.2.1"),
    ]);
}

#[test]
fn tor_exits_padded_addresses_and_preformatted_urls_are_read() {
    let node = "ExitNode 0123456789ABCDEF0123456789ABCDEF01234567\nPublished 2026-03-03 10:00:00\nLastStatus 2026-03-03 11:00:00\n";
    check(&[
        (
            &format!("{node}ExitAddress 192.0.2.1 2026-03-04 00:00:00\n"),
            "ip-dst 192.0.2.1 last_seen=2026-03-04T00:00:00Z",
        ),
        (
            "# Targets: number of target IPs\n192.000.002.061\t85\t56\n192.000.002.010\t1\t1\n",
            "ip-dst 192.0.2.61; ip-dst 192.0.2.10",
        ),
        (
            "<pre>\nLast links\nhttp://a.example/1?a&copy=2\nhttp://b.example/2\n</pre>",
            "url http://a.example/1?a&copy=2; url http://b.example/2",
        ),
    ]);
}

#[test]
fn a_banner_does_not_change_the_type_of_a_plain_list() {
    let names = format!("# File generated daily\n{}b.example.pl\nc.zip\ncom.d.example\n", "a.example\n".repeat(50));
    check(&[
        (&names, "domain a.example; hostname b.example.pl; domain c.zip; hostname com.d.example"),
        ("# Source: https://lists.example/urls.txt\nhttp://a.example/x\n", "url http://a.example/x"),
    ]);
}

#[test]
fn a_banner_about_false_positives_is_no_heading() {
    for banner in [
        "# Report false positives: https://lists.example/report",
        "! False positives: fp@lists.example",
        "# fp (a t) lists.example",
        "# Send false positives to:",
        "# May contain false positives",
        "# Whitelisted: 1,024",
        "# Home: https://lists.example/whitelist",
    ] {
        check(&[(&format!("# Example list\n{banner}\na.example\n"), "domain a.example")]);
    }
    for heading in [
        "# False positives:",
        "# Whitelist",
        "# False positives (removed)",
        "# Benign hosts that the sample may contact",
    ] {
        let (_, attributes, notes) = listed(format!("{heading}\na.example\n").as_bytes());
        assert_eq!(attributes, [format!("~domain a.example {HARMLESS}")]);
        assert!(notes.iter().any(|note| note.contains("calls them harmless")), "{notes:?}");
    }
}

#[test]
fn a_label_in_one_comment_leaves_the_list_open_to_the_publishers_label() {
    use cresset_interop::misp::intake::summarise;
    use cresset_protocol::object::marking::Tlp;

    let takes_green = |comment: &str| {
        let (document, _) =
            super::read(format!("domain,comment\na.example,x\nb.example,{comment}\n").as_bytes()).unwrap();
        summarise(&document).unwrap()[0].takes_label(Tlp::Green)
    };
    assert!(takes_green("[TLP:AMBER] Heron"));
    assert!(!takes_green("This document is TLP:AMBER"));
}

#[test]
fn no_syntax_hides_a_victim_or_a_request() {
    for list in [
        "url,type\nhttp://a.example/x victim bank.example,url\n",
        "||a.example^\n||b.example^\n##Victims\n||bank.example^\n",
        "# Victims: number of infected hosts is 1\n192.0.2.1\n",
        r#"[{"description":"Infected hosts of our customers"},{"ip":"192.0.2.1"}]"#,
    ] {
        assert!(event(list).contains("target-"), "{list}: {}", event(list));
    }
    assert!(!event("url\nhttp://a.example/x sent to ann@bank.example\n").contains("%20"));

    let (_, _, notes) = listed(b"$TTL 300\n@ TXT \"For your eyes, keep within the team please\"\na.example CNAME .\n");
    assert!(notes.iter().any(|note| note.contains("not understood")), "{notes:?}");
}
