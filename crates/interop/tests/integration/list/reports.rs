//! Abuse reports and public feeds: whose hosts they list, and how old those are.

use cresset_interop::intake::IntakeContext;
use cresset_interop::{FileImportOptions, Formats, ListDate, date_list};
use cresset_protocol::object::marking::IdentifierRole;
use serde_json::Value;

use super::{RenderedList, check, import, read};

#[test]
fn a_category_says_who_is_a_victim() {
    const BOTH: &str = "~target-machine 198.51.100.1; ip-dst 203.0.113.1";
    check(&[
        ("source,category,ip,fqdn,asn\nx,bots,198.51.100.1,,64500\nx,cnc,203.0.113.1,,64501\n", BOTH),
        ("category,ip,asn\namplifier,198.51.100.1,64500\nphish,203.0.113.1,64501\n", BOTH),
        ("category,ip,asn\nbackdoor,198.51.100.1,64500\nscanning,203.0.113.1,64501\n", BOTH),
        ("report|ip|asn\nopenresolvers|198.51.100.1|64500\ncontroller|203.0.113.1|64501\n", BOTH),
        ("bot|198.51.100.1|64500|NET\nbruteforce|203.0.113.1|64501|NET\n", BOTH),
        ("ip;type\n198.51.100.1;Botnet drone\n203.0.113.1;c&c\n", BOTH),
        ("ip,Befund\n198.51.100.1,Accessible RDP\n203.0.113.1,Heron C2\n", BOTH),
        ("ip,Classification\n198.51.100.1,infected_system\n203.0.113.1,C2\n", BOTH),
        ("ip,C2 IP,status\n198.51.100.1,203.0.113.1,infected\n", BOTH),
        ("Open resolvers in your network:\n198.51.100.1\nC2:\n203.0.113.1\n", BOTH),
        ("198.51.100.1 (infected)\n", "~target-machine 198.51.100.1 (infected)"),
        ("; ip,asn,botname,remote_ip\n198.51.100.1,AS64500,heron,192.0.2.1\n", "~target-machine 198.51.100.1"),
        ("ip,category\n203.0.113.1,Backdoor\n203.0.113.2,Heron\n", "ip-dst 203.0.113.1; ip-dst 203.0.113.2"),
    ]);
    let ignored = import(b"ip,category\n198.51.100.1,bots\n", &["category=ignore", "ip=ip"]).unwrap();
    assert_eq!(ignored.attributes, ["~target-machine 198.51.100.1"]);
}

#[test]
fn intelmq_csv_is_read_like_its_json() {
    check(&[(
        "feed.name,source.ip,classification.type,malware.name,destination.ip\n\
         a,198.51.100.1,infected-system,heron,203.0.113.1\na,198.51.100.2,vulnerable-system,,\n\
         a,203.0.113.1,c2-server,heron,\na,203.0.113.2,scanner,,198.51.100.3\na,203.0.113.3,tor,,\n",
        "~target-machine 198.51.100.1; ~target-machine 198.51.100.2; ip-dst 203.0.113.1 malware:heron; ip-src 203.0.113.2; \
         ~target-machine 198.51.100.3; ~ip-dst 203.0.113.3",
    )]);
}

#[test]
fn a_report_that_does_not_say_whose_hosts_it_lists_asks() {
    let formats = Formats::default();
    for list in [
        "asn,ip,malware\n64500,198.51.100.1,heron\n",
        "64500 | 198.51.100.1 | heron | EXAMPLE-NET, AT\n",
        "198.51.100.1,AS64500,AT\n",
        "category\tip\tfqdn\nnovel\t198.51.100.1\t\n",
        "ip,malware,dst_ip\n198.51.100.1,heron,192.0.2.1\n",
    ] {
        let imported = formats.import(list.into(), FileImportOptions::default(), 1 << 20).unwrap();
        let event =
            imported.format.normalise(imported.document, &IntakeContext { secret: &[0; 32], groups: &[] }).unwrap();
        let object = imported.format.parse(&event.document).unwrap();
        let address = object.units.iter().find(|unit| unit.type_name == "ip-dst").unwrap();
        assert_eq!(address.marking.identifier_role, Some(IdentifierRole::Unknown), "{list}");
    }
    check(&[
        ("C2 IP,ASN\n203.0.113.1,64500\n", "ip-dst 203.0.113.1"),
        ("C2 servers:\nip,asn\n203.0.113.1,64500\n", "ip-dst 203.0.113.1"),
    ]);
    assert_eq!(import(b"ip,asn\n203.0.113.1,64500\n", &["ip=ip"]).unwrap().attributes, ["ip-dst 203.0.113.1"]);
}

#[test]
fn the_only_date_of_a_value_is_its_age() {
    for list in [
        "date,indicator\n2019-03-04,a.example\n",
        "first_seen,indicator\n2019-03-04,a.example\n",
        "Erfasst;Domain\n04.03.2019;a.example\n",
        "date,time,domain\n2019-03-04,08:00,a.example\n",
        "a.example,2019-03-04\n",
        "a.example # added 2019-03-04\n",
        "# Last updated: 2019-03-04\na.example\n",
        "Date: Mon, 4 Mar 2019\na.example\n",
        "a.example\nFirst seen: 2019-03-04\n\nb.example\nFirst seen: 2026-01-01\n",
        "a.example\n\nStand: 04.03.2019\n",
        "# Generated 2026-01-01\ndomain,timestamp\na.example,1551657600\n",
    ] {
        let RenderedList { attributes, layout, .. } = import(list.as_bytes(), &[]).unwrap();
        assert!(attributes[0].contains("last_seen=2019-03-04T00:00:00Z"), "{list}: {attributes:?}");
        assert_eq!((layout.undated, layout.unread), (0, vec![]), "{list}");
    }
    check(&[("domain,registered\na.example,2019-03-04\n", "domain a.example")]);
    assert_eq!(import(b"date,domain\n03/04/2019,a.example\n", &[]).unwrap().layout.unread[0].text, "03/04/2019");
}

#[test]
fn the_publisher_dates_only_values_without_a_date() {
    let (event, layout) = read(b"domain,date\na.example,2019-03-04\nb.example,\n").unwrap();
    assert_eq!(layout.undated, 1);
    let dated: Value = serde_json::from_slice(&date_list(&event, "2020-05-06".parse().unwrap()).unwrap()).unwrap();
    let seen = [0, 1].map(|at| dated["Event"]["Attribute"][at]["last_seen"].as_str().unwrap());
    assert_eq!(seen, ["2019-03-04T00:00:00Z", "2020-05-06T00:00:00Z"]);
    assert!("soon".parse::<ListDate>().is_err());
}

#[test]
fn networks_are_listed_and_their_contacts_are_not() {
    check(&[
        (
            "Start\tEnd\tNetblock\tName\temail\n192.0.2.96\t192.0.2.103\t29\tNET\toffice@isp.example\n",
            "ip-dst 192.0.2.96/29",
        ),
        ("ip,email\n192.0.2.1,abuse@isp.example\n", "ip-dst 192.0.2.1"),
        ("ip,email\n192.0.2.1,invoice@bad.example\n", "ip-dst 192.0.2.1; email-src invoice@bad.example"),
    ]);
}

#[test]
fn a_rare_mailbox_is_context_unless_it_is_defanged_or_announced() {
    let report = "C2:\n192.0.2.1\n\nWrite to the authors at\nmedia@team.example\n";
    check(&[
        (report, "ip-dst 192.0.2.1; ~email-src media@team.example"),
        ("192.0.2.1\nbill@bad[.]example\n", "ip-dst 192.0.2.1; email-src bill@bad.example"),
        ("192.0.2.1\nSenders:\nbill@bad.example\n", "ip-dst 192.0.2.1; email-src bill@bad.example"),
    ]);
    let notes = import(report.as_bytes(), &[]).unwrap().notes;
    assert!(notes.iter().any(|note| note.contains("contact address")), "{notes:?}");
}

#[test]
fn hosts_of_customers_wait_for_review_unless_they_are_ours() {
    for heading in ["The group leases the servers below to its customers:", "Internal hosts:"] {
        let RenderedList { attributes, notes, .. } = import(format!("{heading}\n192.0.2.1\n").as_bytes(), &[]).unwrap();
        assert!(attributes[0].starts_with("ip-dst 192.0.2.1"), "{attributes:?}");
        assert!(notes.iter().any(|note| note.ends_with("so it waits for review: `192.0.2.1`")), "{notes:?}");
    }
    check(&[
        ("Servers of our customers:\n192.0.2.1\n", "~target-machine 192.0.2.1"),
        ("Infected customer hosts:\n192.0.2.1\n", "~target-machine 192.0.2.1"),
        ("Victims:\nInternal hosts:\n192.0.2.1\n", "~target-machine 192.0.2.1"),
    ]);
}

#[test]
fn prose_does_not_crowd_a_dropped_value_out_of_the_notes() {
    let prose = String::from_iter((1..=25).map(|day| format!("Nothing else happened on day {day} of the case.\n")));
    for value in ["192.0.2.9", "https://a.example/up", "a[.]example"] {
        let report = format!("{prose}It sends the files to {value}, at night.\n\nC2:\n192.0.2.1\n");
        let notes = import(report.as_bytes(), &[]).unwrap().notes;
        assert!(notes[0].starts_with("line 26 ") && notes[0].contains(value), "{notes:?}");
    }
}

#[test]
fn a_name_among_file_names_is_a_file_name() {
    check(&[
        (
            "a.exe\ndropper.pl\nlib.rs\nb.dll\nhelper.app\norg.example.tracker\n",
            "~filename a.exe; ~filename dropper.pl; ~filename lib.rs; ~filename b.dll; ~filename helper.app; \
             ~filename org.example.tracker",
        ),
        ("Files:\ndropper.pl\n", "~filename dropper.pl"),
        ("a.exe\nb.dll\nDomains:\nexample.pl\n", "~filename a.exe; ~filename b.dll; domain example.pl"),
        ("a.exe\na.example\nexample.pl\n", "~filename a.exe; domain a.example; domain example.pl"),
    ]);
}

#[test]
fn only_an_unconditional_ad_block_rule_is_for_detection() {
    check(&[
        ("||a.example^\n||b.example^\n||b.example^$badfilter\n", "domain a.example; ~domain b.example"),
        ("||a.example^$script,domain=b.example|c.example\n", "~domain a.example"),
        ("||a.example^$denyallow=not-a.example|b.example\n", "domain a.example"),
        ("||a.example^$denyallow=b.example|OK.a.example\n", "~domain a.example"),
        ("||x.a.example^$denyallow=example\n", "~domain x.a.example"),
        ("||a.example^\n|b.example^\n|c.example\n", "domain a.example; hostname b.example"),
        ("||a.example^$image\n||a.example^$all\nb.example,c.example##.banner\n", "domain a.example"),
    ]);
}
