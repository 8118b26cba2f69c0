//! Lists of STIX 1, OpenIOC and n6 records.

use super::{check, event, listed, refusal};

const LOCAL: &str = "../../../descendant-or-self::node()";

fn handling(path: &str, colour: &str) -> String {
    let structure = format!("<Marking_Structure color='{colour}'/>");
    format!("<Handling><Marking><Controlled_Structure>{path}</Controlled_Structure>{structure}</Marking></Handling>")
}

fn observable(name: &str) -> String {
    let properties =
        format!("<Properties type='FQDN' xsi:type='d:DomainNameObjectType'><Value>{name}</Value></Properties>");
    format!("<Observable id='{name}'><Object>{properties}</Object></Observable>")
}

/// A package with the indicator `a.example` and some more XML.
fn stix(header: &str, more: &str) -> String {
    let indicator = format!("<Indicator>{}</Indicator>", observable("a.example"));
    format!("<stix:STIX_Package><STIX_Header>{header}</STIX_Header>{indicator}{more}</stix:STIX_Package>")
}

#[test]
fn stix_1_markings_label_the_package_or_their_indicator() {
    let green = handling("//node() | //@*", "GREEN");
    let marked = |path, colour| format!("<Indicator>{}{}</Indicator>", observable("b.example"), handling(path, colour));
    check(&[
        (&stix(&green, ""), "tlp:green; domain a.example"),
        (&stix(&green, &marked(LOCAL, "RED")), "tlp:green; domain a.example; domain b.example tlp:red"),
        (&stix(&green, &marked("//Title", "RED")), "tlp:red; domain a.example; domain b.example"),
        (&stix("", &marked(LOCAL, "WHITE")), "domain a.example; domain b.example tlp:clear"),
        (&stix(&handling("//Title", "WHITE"), ""), "domain a.example"),
        (&stix(&handling("//node()", "PINK"), ""), "tlp:unreadable; domain a.example"),
        (&stix("<Description>TLP:RED</Description>", ""), "tlp:red; domain a.example"),
        (&stix("<Title>We ask that you do not forward the list.</Title>", ""), "tlp:unreadable; domain a.example"),
        (&stix("", "<!-- TLP:RED -->"), "tlp:red; domain a.example"),
    ]);
}

#[test]
fn only_plain_indicators_of_stix_1_are_read() {
    let [b, c] = ["b.example", "c.example"].map(observable);
    let indicator = |inner: &str| format!("<Indicator id='i'>{inner}</Indicator>");
    let composed = |operator| {
        indicator(&format!(
            "<Observable><Observable_Composition operator='{operator}'>{b}{c}</Observable_Composition></Observable>"
        ))
    };
    let both = "<Composite_Indicator_Expression operator='AND'><Indicator idref='i'/><Indicator/></Composite_Indicator_Expression>";
    for more in [
        b.clone(),
        composed("AND"),
        indicator(&b) + both,
        indicator(&b).replace("id='i'", "negate='true'"),
        indicator(&b.replace("<Observable", "<Observable negate='1'")),
        indicator(&b.replace("<Value>", "<Value condition='DoesNotEqual'>")),
        indicator(&b.replace("<Value>", "<Port>80</Port><Value>")),
        indicator("<Observable id='loop' idref='loop'/>"),
    ] {
        assert_eq!(event(&stix("", &more)), "domain a.example", "{more}");
    }
    for more in [
        composed("OR"),
        indicator(&observable("b.example##comma##c.example")),
        indicator(&b) + &indicator("<Observable idref='c.example'/>") + &c,
    ] {
        assert_eq!(event(&stix("", &more)), "domain a.example; domain b.example; domain c.example", "{more}");
    }
}

#[test]
fn only_plain_terms_of_openioc_are_read() {
    let term = |name: &str, attributes: &str| {
        format!("<IndicatorItem {attributes}><Context search='Network/DNS'/><Content>{name}</Content></IndicatorItem>")
    };
    let terms = [
        term("a.example", "condition='is'"),
        term("b.example", "condition='contains'"),
        term("c.example", "condition='isnot'"),
        term("d.example", "condition='is' negate='true'"),
        format!("<Indicator operator='AND'>{}</Indicator>", term("e.example", "condition='is'").repeat(2)),
    ];
    let ioc =
        format!("<ioc><links/><definition><Indicator operator='OR'>{}</Indicator></definition></ioc>", terms.concat());
    assert_eq!(event(&ioc), "domain a.example; ~domain b.example");
    let from_misp = ioc.replace(&terms[0], &term("", "id='a.example' condition='is'"));
    assert_eq!(event(&from_misp), event(&ioc));
    assert!(listed(ioc.as_bytes()).2[0].ends_with("not shared: 4"));
    assert_eq!(listed(ioc.replace("<links/>", "<link rel='tlp'>red</link>").as_bytes()).0, "tlp:red");
    assert!(refusal(ioc.replace("'OR'", "'AND'").as_bytes()).starts_with("it has no plain indicators"));
}

#[test]
fn n6_events_become_rows_with_their_restriction() {
    let public = r#"{"id": "75757575757575757575757575757575", "restriction": "public", "category": "cnc",
        "fqdn": "a.example", "address": [{"ip": "192.0.2.1", "asn": 64500}, {"ip": "192.0.2.2"}]}"#;
    assert_eq!(event(&format!("[{public}]")), "tlp:clear; ip-dst 192.0.2.1; ip-dst 192.0.2.2; domain a.example");
    assert!(event(&public.replace("cnc", "bots")).contains("~target-machine 192.0.2.1; ~target-machine 192.0.2.2"));
    assert!(refusal(format!("// Today\n{public}").as_bytes()).starts_with("unexpected text before"));
    let internal = r#"{"restriction": "internal", "category": "cnc", "fqdn": "b.example", "status": "delisted"}"#;
    assert!(event(&format!("{public}\n{internal}")).ends_with("a.example tlp:clear; ~domain b.example tlp:unreadable"));
    assert!(refusal(format!("{public}\n{{}}").as_bytes()).starts_with("n6 event 2 lacks"));
    assert!(refusal(format!("{public}\n{{").as_bytes()).starts_with("invalid JSON"));
}

#[test]
fn damaged_or_hostile_xml_is_refused() {
    for (xml, cause) in [
        (stix("", "").replace("</stix:STIX_Package>", ""), "cut off"),
        (stix("", "").repeat(2), "one root element"),
        (stix("", "&entity;"), "unknown entity"),
        (stix("", "<Indicator negate=true/>"), "the XML cannot be read"),
        (stix("", &"<a>".repeat(100_000)), "128 levels"),
    ] {
        assert!(refusal(xml.as_bytes()).contains(cause), "{cause}");
    }
}
