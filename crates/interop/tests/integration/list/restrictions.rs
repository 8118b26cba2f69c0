//! Tests that labelled values, victims and unrecognised text are not shared.

use cresset_interop::intake::IntakeContext;
use cresset_interop::{FileImportOptions, Formats};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use serde_json::Value;

use super::{check, import};

#[test]
fn a_stray_quotation_mark_is_refused_with_its_line() {
    const SWALLOWS: &str = "invalid CSV: the quotation mark in line 2 makes the rows below it part of a cell";
    check(&[
        ("Indicator,Note,TLP\na.example,\"opens,GREEN\nb.example,secret,RED\nc.example,3\" pipe,GREEN\n", SWALLOWS),
        ("a.example,fine,GREEN\nb.example,\"opens,GREEN\nc.example,secret,RED\nd.example,3\" pipe,GREEN\n", SWALLOWS),
        // Valid CSV, by accident.
        ("Indicator,Note,TLP\na.example,\"opens,GREEN\nb.example,secret,RED\nc.example,pipe 3\",GREEN\n", SWALLOWS),
        ("Indicator;TLP;Note\na.example;GREEN;\"opens\nb.example;RED;closes\"\n", SWALLOWS),
        (
            "value,note\na.example,3\" pipe\nb.example,\"so-called\" C2\n",
            "domain a.example (3\" pipe); domain b.example (so-called C2)",
        ),
        (
            "value,note\n\"a.example\nb.example\",\"one,\ntwo\"\n",
            "domain a.example (one,\ntwo); domain b.example (one,\ntwo)",
        ),
    ]);
}

#[test]
fn a_label_restricts_all_that_it_could_govern() {
    check(&[
        ("a.example\n\nTLP:RED\nsoc@team.example\n", "tlp:red; domain a.example; ~email-src soc@team.example"),
        ("TLP:GREEN\na.example\n\nTLP:RED\nwww.team.example\n", "tlp:red; domain a.example; hostname www.team.example"),
        ("a.example\n# TLP:RED\nb.example\n", "tlp:red; domain a.example; domain b.example"),
        ("a.example\n\nHosts (TLP:RED):\nb.example\n", "domain a.example; domain b.example tlp:red"),
        ("TLP:GREEN\na.example\n\nTLP:RED\ncert.example\n", "tlp:red; domain a.example; domain cert.example"),
        // A permissive label does not apply to the values above it.
        ("a.example\n# TLP:CLEAR\nb.example\n", "domain a.example; domain b.example tlp:clear"),
        (
            "TLP:GREEN\n\nDomain: a.example\n\nDomain: b.example\nTLP: RED\n\nDomain: c.example\n",
            "tlp:green; domain a.example; domain b.example tlp:red; domain c.example tlp:red",
        ),
        ("TLP:GREEN\na.example\nThis list is TLP:RED\nb.example\n", "tlp:red; domain a.example; domain b.example"),
        ("| Domain |\n|---|\n| a.example |\n\n*TLP:AMBER*\n", "tlp:amber; domain a.example"),
        ("a.example\nb.example\n\nNicht weitergeben!\n", "tlp:unreadable; domain a.example; domain b.example"),
        ("value,note\na.example,x\nDo not share,\n", "tlp:unreadable; domain a.example (x)"),
        ("# Found by our red team\na.example\n", "domain a.example"),
    ]);
}

#[test]
fn a_file_name_restricts_although_it_is_not_the_title() {
    let about = FileImportOptions { title: Some("Wave"), file_name: Some("wave_TLP_RED.txt"), format: None };
    let event = Formats::default().import(b"a.example\n".to_vec(), about, 1 << 20).unwrap().document;
    assert!(String::from_utf8(event).unwrap().contains(r#""Tag":[{"name":"tlp:red"}]"#));
}

#[test]
fn labels_are_read_in_any_column_and_language() {
    check(&[
        (
            "a.example\nb.example (RED)\nc.example [RED]\n",
            "domain a.example; domain b.example tlp:red (RED); domain c.example tlp:red ([RED])",
        ),
        (
            "Indikator;TLP-Stufe\na.example;GRÜN\nb.example;ROT\n",
            "tlp:green; domain a.example; domain b.example tlp:red",
        ),
        ("Indicateur;Niveau TLP\na.example;\nb.example;rouge\n", "domain a.example; domain b.example tlp:red"),
        (
            "indicator,Sharing\na.example,Green\nb.example,Amber (members only)\nc.example,Red - named recipients\n",
            "domain a.example source:tlp=\"green\"; domain b.example tlp:amber; domain c.example tlp:red",
        ),
        (
            "type,value,to_ids,attribute_tag,event_distribution\ndomain,a.example,1,,3\ndomain,b.example,1,\"tlp:red,osint\",3\n\
             domain,c.example,1,,0\ndomain,d.example,0,,4\n",
            "domain a.example; domain b.example tlp:red; domain c.example distribution=0; ~domain d.example distribution=0",
        ),
        ("value,Ticket\na.example,1\nb.example,do not share\n", "domain a.example; domain b.example tlp:unreadable"),
    ]);
}

#[test]
fn victims_stay_national() {
    check(&[
        ("Victim IP,Attacker IP\n198.51.100.1,203.0.113.1\n", "ip-dst 203.0.113.1; ~target-machine 198.51.100.1"),
        ("Victim IP    Attacker IP\n198.51.100.1  203.0.113.1\n", "ip-dst 203.0.113.1; ~target-machine 198.51.100.1"),
        ("port,src_ip,dst_ip\n22,203.0.113.1,198.51.100.1\n", "ip-src 203.0.113.1; ~target-machine 198.51.100.1"),
        ("dst_ip,dst_port\n203.0.113.1,443\n", "ip-dst|port 203.0.113.1|443"),
        (
            "ip,port,hostname,asn,geo\n198.51.100.1,3389,rdp.a.example,64500,AT\n",
            "~target-machine 198.51.100.1; ~target-machine rdp.a.example",
        ),
        (
            "Adresse,Betroffener,Bearbeiter\n203.0.113.1,Klinikum Nord,Frau Muster\n",
            "ip-dst 203.0.113.1; ~target-org Klinikum Nord",
        ),
        ("value,role\n203.0.113.1,C2\n198.51.100.1,victim\n", "ip-dst 203.0.113.1; ~target-machine 198.51.100.1"),
        ("Victim: 198.51.100.1\nC2: 203.0.113.1\n", "~target-machine 198.51.100.1; ip-dst 203.0.113.1"),
        (
            "Victims:\nIP addresses:\n198.51.100.1\nDomains:\na.example\nC2 servers:\n203.0.113.1\n",
            "~target-machine 198.51.100.1; ~target-machine a.example; ip-dst 203.0.113.1",
        ),
        (
            "C2 servers:\n203.0.113.1\nVictims (do not share):\n198.51.100.1\n",
            "ip-dst 203.0.113.1; ~target-machine 198.51.100.1 tlp:unreadable",
        ),
        ("C2:\n203.0.113.1\nInfected machines:\n198.51.100.1\n", "ip-dst 203.0.113.1; ~target-machine 198.51.100.1"),
        ("Compromised websites:\na.example\n", "domain a.example"),
        ("203.0.113.1 -> 198.51.100.1\n", "ip-dst 203.0.113.1"),
        ("sender,recipient\nx@a.example,y@b.example\n", "email-src x@a.example; ~target-email y@b.example"),
    ]);
}

#[test]
fn what_is_not_known_stays_at_home() {
    check(&[
        ("Attacker IP,Branch IP,Handler\n203.0.113.1,198.51.100.1,Frau Muster\n", "ip-dst 203.0.113.1"),
        (
            "203.0.113.1,Klinikum Nord,198.51.100.1\n203.0.113.2,Stadtwerke,198.51.100.2\n",
            "ip-dst 203.0.113.1; ip-dst 203.0.113.2",
        ),
        ("IP: 203.0.113.1\nOur gateway: 198.51.100.1\nContact: me@team.example\n", "ip-dst 203.0.113.1"),
        // The unquoted comma moves half of the owner into the comment's column.
        ("value,owner,comment\na.example,Muster, Erika,C2\n", "domain a.example"),
    ]);
}

#[test]
fn a_choice_of_column_overrides_no_sign() {
    let list = b"Indicator,TLP,Victim,distribution\na.example,RED,,0\n";
    let attributes = import(list, &["TLP=ignore", "distribution=ignore"]).unwrap().attributes;
    assert_eq!(attributes, ["domain a.example distribution=0"]);
    assert_eq!(import(list, &["TLP=comment"]).unwrap().tags, "tlp:red");
    assert_eq!(import(list, &["TLP=ignore"]).unwrap().tags, "tlp:red");
    for choice in ["Victim=indicator", "3=comment"] {
        assert!(import(list, &[choice]).unwrap_err().cause.contains("names victims"), "{choice}");
    }
}

#[test]
fn the_tags_of_a_list_hold_nothing_that_is_clear() {
    let list = b"# TLP:CLEAR\ntype,value,Sharing\ndomain,a.example,Green\nemail,x@b.example,\n";
    let formats = Formats::default();
    let imported = formats.import(list.to_vec(), FileImportOptions::default(), 1 << 20).unwrap();
    let event = imported.format.normalise(imported.document, &IntakeContext { secret: &[0; 32], groups: &[] }).unwrap();
    let object = imported.format.parse(&event.document).unwrap();
    let marking = |name: &str| object.units.iter().find(|unit| unit.type_name == name).unwrap().marking.clone();
    assert_eq!((marking("domain").tlp, marking("domain").held), (Tlp::Green, None));
    assert!(marking("email-src").identifier_role <= Some(IdentifierRole::Attacker));
}

#[test]
fn prose_about_victims_restricts_no_value() {
    check(&[
        (
            "- During the infection process, victims are asked to enter their password.\n\
             - Pages of this kind, which we saw in May, push other malware too.\n\n\
             hxxps://a[.]example/x  [Stealer, Build Tag: one]\n",
            "url https://a.example/x ([Stealer, Build Tag: one])",
        ),
        (
            "These are the tracking URLs where the trojan sends information about the\n\
             compromised system during installation:\n\nhttp://a[.]example/count\n",
            "url http://a.example/count",
        ),
        ("Scanned on Monday\ninfected hosts:\n198.51.100.1\n", "~target-machine 198.51.100.1"),
        ("Number,Victim address as it was reported by the partner.\n1,198.51.100.1\n", "~target-machine 198.51.100.1"),
    ]);
}

#[test]
fn the_last_word_of_a_file_name_says_what_its_values_are() {
    let digest = "a94a8fe5ccb19ba61c4c0873d391e987982fbbd3";
    for (name, value, expected) in [
        ("wave_targets.txt", "bank.example", "target-machine"),
        ("wave_targets_banks.txt", "bank.example", "domain"),
        ("wave-certificates.txt", digest, "x509-fingerprint-sha1"),
        ("samples-signed-with-certificates.txt", digest, "sha1"),
    ] {
        let formats = Formats::default();
        let about = FileImportOptions { file_name: Some(name), ..FileImportOptions::default() };
        let imported = formats.import(format!("{value}\n").into_bytes(), about, 1 << 20).unwrap();
        let event: Value = serde_json::from_slice(&imported.document).unwrap();
        assert_eq!(event["Event"]["Attribute"][0]["type"], expected, "{name}");
    }
}
