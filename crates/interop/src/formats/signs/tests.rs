use proptest::prelude::*;

use super::*;

fn check(texts: &[&str], holds: impl Fn(RestrictionSigns) -> bool) {
    let wrong: Vec<_> = texts.iter().map(|text| (text, in_text(text))).filter(|(_, signs)| !holds(*signs)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

const LEGEND: &str = "\
TLP:RED = For the eyes and ears of individual recipients only. Sources may use TLP:RED for great risks. Do not share.
TLP:AMBER = Limited disclosure within an organisation. To exclude clients, sources must specify TLP:AMBER+STRICT.
TLP:GREEN = Limited disclosure within a community.
TLP:CLEAR = Recipients can spread this to the world.
";

#[test]
fn a_label_is_read_in_every_usual_spelling() {
    let red = [
        "TLP:RED",
        "tlp red",
        "# TLP-RED",
        "[TLP:RED] Wave",
        "TLPRED",
        "tlp.red",
        "TLP_RED",
        "TLP 2.0: R\u{415}\u{200b}D",
        "Traffic Light Protocol: red",
        "ＴＬＰ：ＲＥＤ",
        "TLP-Stufe: ROT",
        "TLP : ROUGE",
        "TLP:ЧЕРВЕНО",
        "TLP: ΚΟΚΚΙΝΟ",
        "TLP:RØD",
        "**TLP:** RED",
        "TLP:<b>RED</b>",
        r#"{"tlp": "red"}"#,
        "TLP:\nRED",
        "rule_tlp = \"red\"",
        "RED (TLP)",
        "sharing = \"RED\"",
        "Weitergabe: rot",
        "keep it TLP:RED for now",
        "host.example TLP:RED",
        "Notes about a bank, TLP:RED",
        "TLP:RED - victim is a.example",
        "TLP:RED: Not for disclosure, restricted to participants only.",
        "x\\nTLP:RED",
        "a.example TLP:GREEN\nb.example TLP:AMBER\nc.example TLP:RED",
        "TLP:RED⚠️",
    ];
    check(&red, |signs| signs.tlp == Some(Tlp::Red));
    check(&["TLP:AMBER+STRICT", "tlp:amber-strict", "TLP AMBER + STRICT"], |signs| signs.tlp == Some(Tlp::AmberStrict));
    check(&["PAP:RED", "use it under PAP:RED only"], |signs| (signs.pap, signs.tlp) == (Some(Pap::Red), None));
    check(&["source tlp:ex:chr"], |signs| {
        signs == RestrictionSigns { chatham_house: true, ..RestrictionSigns::default() }
    });
}

#[test]
fn a_colour_labels_only_where_it_stands_alone() {
    let green =
        ["# TLP:GREEN", "Phishing wave, TLP GREEN", " * Sharing: TLP:green", "--- tlp-green ---", "(TLP:GREEN)"];
    check(&green, |signs| signs.to_labels() == [Label::Tlp(Tlp::Green)]);
    check(&["this is not TLP:CLEAR", "parts are TLP:CLEAR elsewhere", "once PAP:GREEN applied"], |it| {
        it.to_labels().is_empty()
    });
}

#[test]
fn unclear_signs_ask_a_person() {
    let unclear = [
        "Received under TLP:AMBER from a partner.",
        "host.example (RED)",
        "TLP:PURPLE",
        "tlp = 3 strings: $a",
        "Do not share",
        "C2 server, please do not forward this.",
        "DO_NOT_SHARE.csv",
        "INTERNAL USE ONLY",
        "Example Corp Confidential",
        "confidential",
        "strictly confidential",
        "CONFIDENTIAL REPORT",
        "Please treat as confidential.",
        "This report is confidential and not public.",
        "TOP SECRET without public release",
        "[INTERNAL] Wave",
        "Classification: Internal",
        "Bitte nicht weitergeben!",
        "Ne pas diffuser",
        "Nie udostępniać",
        "Μην κοινοποιείτε",
        "Не споделяйте",
        "Vain sisäiseen käyttöön",
        "ZASTRZEŻONE",
        "DIFUSIÓN LIMITADA",
        "comment = \"internal use only\"",
        "If a.example answers, treat that as TLP:RED too.",
    ];
    check(&unclear, |signs| signs.holds(Some(Tlp::Green)) && signs.tlp.is_none());
    check(&["Do not share", "Confidential"], |signs| !signs.holds(Some(Tlp::Amber)));
    let public = ["Not for public release", "Do not share outside the community.", "Do not share publicly"];
    check(&public, |signs| signs.holds(Some(Tlp::Clear)) && !signs.holds(Some(Tlp::Green)));
}

#[test]
fn a_statement_about_the_document_is_told_from_one_about_a_part() {
    let whole = [
        "This document is TLP:RED. Do not forward.",
        "This advisory is marked as TLP:AMBER",
        "Dieses Dokument ist vertraulich.",
        "Ce document est classé TLP:RED",
        "This report must not be shared.",
        "Do not forward this advisory",
        "Document classification: TLP:RED",
        "This file contains confidential information.",
        "Everything here is TLP:RED",
    ];
    check(&whole, |signs| signs.is_about_document && signs.tlp.max(signs.suspected) >= Some(Tlp::Amber));
    check(&["This note is TLP:RED.", "TLP:RED"], |signs| !signs.is_about_document && signs.tlp == Some(Tlp::Red));
}

#[test]
fn discussion_and_ordinary_words_are_no_signs() {
    let ordinary = [
        LEGEND,
        "The red team used RedLine on Red Hat.",
        "OTLP reduces load",
        "tlp 1.6 for Red Hat",
        "Distribution: Red Hat",
        "See https://www.first.org/tlp/ and https://a.example/tlp-red/feed.json",
        "The malware steals confidential data.",
        "It steals sensitive, confidential, and private files.",
        "C:\\Users\\a\\Confidential\\x.doc",
        "Confidential.docx",
        "The two families do not share code.",
        "Do not share passwords between accounts.",
        "This API is for internal use only.",
        "$s1 = \"Do not share this key\"",
        "- 'confidential'",
        "TLP:RED means named recipients only.",
        "AS3215 (ORANGE)",
        "The labels are TLP:RED, TLP:AMBER, TLP:GREEN and TLP:CLEAR.",
        "This guide explains how TLP:RED is handled.",
        "TLP:AMBER information may be given to clients.",
        "Originally shared as TLP:AMBER in May.",
        "It is no longer TLP:AMBER",
        "TLP: Traffic Light Protocol",
        "TLP: n/a",
        "Victims: government bodies in Europe",
        "The victim opens invoice.doc.",
        "Confidentiality: High",
        "-----BEGIN RSA PRIVATE KEY-----",
        "Special offer: shop.example",
        "PAP authentication",
        "This document is marked TLP:CLEAR. Disclosure is not limited. Sources may use TLP:CLEAR when information carries \
         minimal risk. Subject to standard copyright rules, TLP:CLEAR information may be distributed without restriction.",
    ];
    check(&ordinary, |it| it.tlp.max(it.suspected) <= Some(Tlp::Clear) && !it.victim && it.pap.is_none());
}

#[test]
fn a_legend_hides_no_marking() {
    let sections =
        "TLP:GREEN (community)\na.example\nTLP:AMBER (limited)\nb.example\nTLP:RED (named recipients)\nc.example";
    let footer = format!("{LEGEND}\nTLP:RED - named recipients only");
    let marked = [&*format!("TLP:RED\n\n{LEGEND}"), &format!("{LEGEND}This report is TLP:RED."), &footer, sections];
    check(&marked, |signs| signs.tlp == Some(Tlp::Red));
    let lines = by_line(&format!("ä\n{LEGEND}a.example\nb.example TLP:AMBER\n"));
    assert_eq!(Vec::from_iter(lines), [(6, RestrictionSigns::from_stated_tlp(Tlp::Amber))]);
}

#[test]
fn victims_are_known_by_names_and_headings() {
    for name in [
        "Victim IP",
        "Betroffener",
        "Victims (do not share):",
        "# Targets",
        "Affected hosts",
        "x_acme_victimName",
        "Жертви",
    ] {
        assert_eq!(field_kind(name), Some(FieldKind::Victim), "{name}");
    }
    for name in
        ["Attacker IP", "TargetFilename", "target_ref", "Domains that lure victims", "Affected products", "ip", ""]
    {
        assert_eq!(field_kind(name), None, "{name}");
    }
    check(
        &["Victim: Example Clinic", "the victim is a.example", "Victims:\n\n- 192.0.2.1", "Opfer-IP: 192.0.2.1"],
        |it| it.victim,
    );
}

#[test]
fn a_field_is_read_by_its_name() {
    for (name, value) in [("TLP-Stufe", "ROT"), ("extra.TLP", "RED"), ("tlpLevel", "tlp:red"), ("x_tlp.label", "Red")] {
        assert_eq!(in_field(name, value), RestrictionSigns::from_label(Tlp::Red), "{name}");
    }
    assert_eq!(in_field("Sharing", "Red - named recipients"), RestrictionSigns::from_stated_tlp(Tlp::Red));
    assert_eq!(in_field("pap", "amber").pap, Some(Pap::Amber));
    for (name, value) in [("tlp", "3"), ("Einstufung", "intern"), ("x_do_not_share", "true"), ("shareable", "false")] {
        assert!(in_field(name, value).holds(Some(Tlp::Green)), "{name}");
    }
    for (name, value) in
        [("tlp", "-"), ("tlp_url", "x"), ("classification.type", "red"), ("colour", "red"), ("confidential", "no")]
    {
        assert!(in_field(name, value).is_empty(), "{name}");
    }
}

#[test]
fn a_colour_alone_restricts_a_cell() {
    for cell in ["ROT", " red ", "a.example (red)", "a.example [RED]"] {
        assert_eq!(in_cell(cell), RestrictionSigns::from_stated_tlp(Tlp::Red), "{cell}");
    }
    assert!(["Orange", "green", "red team"].iter().all(|cell| in_cell(cell).is_empty()));
    assert_eq!(
        [colour("tlp.amber-strict"), colour("GRÜN"), colour("red fox")],
        [Some(Tlp::AmberStrict), Some(Tlp::Green), None]
    );
}

proptest! {
    #[test]
    fn any_text_is_read_and_lines_agree_with_the_whole(
        parts in prop::collection::vec("TLP|tlpred|PAP|:|RED|amber|strict| |\n|\\\\n|Victim|sharing|=|do not share|\\PC{0,3}", 0..40),
    ) {
        let text = parts.concat();
        prop_assert_eq!(by_line(&text).into_values().fold(RestrictionSigns::default(), RestrictionSigns::and), in_text(&text));
        let _ = (in_cell(&text), in_field(&text, &text));
    }
}
