//! Products as people write them, against invented advisories in the styles of real publishers.

use serde_json::{Value, json};

use crate::advisory::Advisory;
use crate::product::RegisteredProduct;

/// An advisory with one branch for each name, range and order number. A range may begin with the status `fixed ` or `none `.
fn advisory(vendor: &str, products: &[(&str, &str, &str)]) -> Advisory {
    let mut status = json!({ "known_affected": [], "fixed": [] });
    let mut branches = Vec::new();
    for (id, (name, range, number)) in products.iter().enumerate() {
        let (key, range) = range.strip_prefix("fixed ").map_or(("known_affected", *range), |range| ("fixed", range));
        if !range.starts_with("none ") {
            status[key].as_array_mut().unwrap().push(Value::from(id.to_string()));
        }
        let range = range.trim_start_matches("none ");
        let helper = json!({ "model_numbers": [number] });
        let product = json!({ "product_id": id.to_string(), "name": name, "product_identification_helper": helper });
        let version = json!({ "category": "product_version_range", "name": range, "product": product });
        branches.push(json!({ "category": "product_name", "name": name, "branches": [version] }));
    }
    let tree = json!({ "branches": [{ "category": "vendor", "name": vendor, "branches": branches }] });
    let findings = json!([{ "cve": "CVE-2026-0001", "product_status": status }]);
    Advisory::from_csaf(
        &json!({ "document": { "title": "Acme Rumba Series" }, "product_tree": tree, "vulnerabilities": findings }),
        false,
    )
}

fn check(advisory: &Advisory, affected: &[&str], uncertain: &[&str], unmatched: &[&str]) {
    let mut wrong = Vec::new();
    for (assets, expected) in [(affected, "affected"), (uncertain, "uncertain"), (unmatched, "")] {
        for asset in assets {
            let reasons = advisory.match_product(asset, &RegisteredProduct::parse(asset).unwrap());
            let found = Vec::from_iter(reasons.iter().map(|reason| reason.status.name())).join(", ");
            wrong.extend((found != expected).then(|| format!("{asset}: `{found}` instead of `{expected}`")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_partial_name_is_uncertain_and_a_model_matches_whole() {
    let products = [
        ("AQUATIC P7-1500 TM MFP - GNU/Linux subsystem", "vers:all/*", ""),
        ("TOUGHCOM ABE1808 with Rival Flow Wall", "vers:all/*", ""),
        ("AQUATIC P7-300/400 CPU family (incl. PLUS variants)", "<V3.3", ""),
        ("Sight 230", "vers:all/*", ""),
        ("AQUATIC Software Controller", "vers:all/*", ""),
    ];
    check(
        &advisory("Acme", &products),
        &["Acme Sight 230", "sight230", "Acme AQUATIC P7-300/400 CPU 3.2"],
        &[
            "P7-1500",
            "Acme P7 1500",
            "acme p71500 plc",
            "Acme ABE1808",
            "Acme ABE-1808",
            "Acme P7-400",
            "Acme Sight PLC",
            "Acme Rumba",
            "Acme P7-300 CPU 315-2 3.1",
            "Acme AQUATIC Controller",
            "cpe:2.3:h:acme:aquatic_p7-1500:-",
        ],
        &[
            "P7-150",
            "Acme P7-1200",
            "Rival P7-1500",
            "Rival Rumba",
            "Rival Flow Wall",
            "Acme Sight 130",
            "Acme P7-400 3.4",
            "1500 P7",
        ],
    );
}

#[test]
fn an_order_number_identifies_its_product() {
    let products = [
        ("AQUATIC Drive CPU 1504D TF (6XS7615-4DF10-0AB0)", "vers:all/<V3.1.4", "6XS7615-4DF10-0AB0"),
        ("AQUATIC CPU 1510 (6XS7510-1SJ01-0AB0)", "vers:all/*", "6XS7510-1SJ01-0AB0"),
        ("AQUATIC CPU 1510 (6XS7510-1SK03-0AB0)", "vers:all/<V3.1.4", "6XS7510-1SK03-0AB0"),
        ("Relay module", "vers:all/*", "750-8202"),
    ];
    check(
        &advisory("Acme", &products),
        &[
            "6XS7615-4DF10-0AB0",
            "Acme 6XS7 615-4DF10-0AB0 3.1.3",
            "6xs76154df100ab0",
            "AQUATIC CPU 1510 (6XS7510-1SJ01-0AB0) 3.1.4",
            "Acme AQUATIC Drive CPU 1504D TF 3.0.1",
            "Acme AQUATIC CPU 1510 3.0.1",
            "Acme 750-8202",
        ],
        &["Acme AQUATIC CPU 1510 3.1.4"],
        &[
            "Acme AQUATIC Drive CPU 1504D TF 3.1.4",
            "6XS7510-1SK03-0AB0 3.1.4",
            "6XS7615-4DF10",
            "6XS7615-4DF10-0AB1",
            "Rival 6XS7615-4DF10-0AB0",
            "Acme 750-8202/025",
        ],
    );
}

#[test]
fn legal_forms_and_spacing_do_not_matter() {
    let products = [
        ("Power Studio", "<v9.3.5", ""),
        ("View SE", "<13.0", ""),
        ("PUMP-OS Software", "<2.0", ""),
        ("Secure Flow Appliance (SFA)", "<2.0", ""),
    ];
    check(
        &advisory("Acme Electric, Inc.", &products),
        &[
            "Acme Electric SE Power Studio",
            "Acme AG PowerStudio version 9.3.4",
            "Acme S.p.A. Power Studio",
            "Acme GmbH & Co. KG View SE V12",
            "Acme PumpOS",
            "Acme Secure Flow Appliance 1.9",
            "cpe:2.3:a:acme-electric:power_studio:9.0",
        ],
        &["Acme View", "Acme SFA", "Acme Power Studio 9", "Acme Corporation"],
        &["Acme View ME", "Acme Marine Power Studio", "Acme Power Studio 10", "cpe:2.3:a:acmeco2:power_studio"],
    );
}

#[test]
fn a_version_in_the_name_bounds_the_range() {
    let products = [
        ("AQUATIC WinPC V7.4", "vers:all/*", ""),
        ("AQUATIC WinPC V7.5", "<V7.5_SP2_Update_15", ""),
        ("AQUATIC WinPC Runtime V18", "vers:all/*", ""),
        ("AQUATIC PMS 7 V9.1", "vers:all/*", ""),
        ("TURBO V20", "<V3.0", ""),
    ];
    check(
        &advisory("Acme", &products),
        &[
            "Acme AQUATIC WinPC",
            "Acme AQUATIC WinPC 7.4.1",
            "Acme AQUATIC WinPC V7.5 SP2 Update 14",
            "Acme AQUATIC WinPC Runtime V18",
            "Acme AQUATIC PMS 7 9.1",
            "Acme TURBO V20 2.1",
        ],
        &["Acme AQUATIC WinPC 7.5", "WinPC 7.4", "Acme PMS 7", "Acme TURBO V20"],
        &[
            "Acme AQUATIC WinPC 8.1",
            "WinPC 8.1",
            "Acme AQUATIC WinPC 7.3",
            "Acme AQUATIC WinPC V7.5 SP2 Update 15",
            "Acme AQUATIC PMS 7 10.0",
            "Acme AQUATIC WinPC Runtime V19",
        ],
    );
}

#[test]
fn a_version_that_may_have_its_fix_is_not_called_affected() {
    let products =
        [("Wall", "<7.2.8", ""), ("Wall", "<7.4.3", ""), ("Gate", "vers:all/*", ""), ("Gate", "fixed 2.0.1", "")];
    check(
        &advisory("Acme", &products),
        &["Acme Wall 7.2.1", "Acme Wall 7.4.1", "Acme Gate 1.9", "Acme Gate"],
        &["Acme Wall 7.2.9", "Acme Gate 2.1"],
        &["Acme Wall 7.4.3", "Acme Gate 2.0.1"],
    );
}

#[test]
fn a_list_of_models_counts_beside_the_exact_name() {
    let products = [
        ("Guard 670", "2.1.0", ""),
        ("Guard 670/650", "2.2.3", ""),
        ("Guard 670/650 Panel", "2.2.4", ""),
        ("P7-400", "1.0.0", ""),
        ("P7-300/400", "3.0.0", ""),
    ];
    check(
        &advisory("Acme", &products),
        &["Acme Guard 670 2.1.0", "Acme Guard 670"],
        &["Acme Guard 670 2.2.3", "Acme Guard 650 2.2.3", "Acme P7-400 3.0.0"],
        &["Acme Guard 670 2.2.4", "Acme Guard 630 2.2.3", "Acme P7-400 2.0.0"],
    );
}

#[test]
fn a_product_without_a_status_is_uncertain() {
    let products = [("Wall", "<2.0", ""), ("Wall", "none 2.1", ""), ("Gate", "none <3.0", "")];
    check(
        &advisory("Acme", &products),
        &["Acme Wall 1.9"],
        &["Acme Gate", "Acme Gate 2.9"],
        &["Acme Wall 2.1", "Acme Gate 3.1"],
    );
    check(&advisory("Acme", &[("Gate", "none <3.0", "")]), &[], &["Acme Gate 2.9"], &["Acme Gate 3.1"]);
}

#[test]
fn a_longer_name_of_the_vendor_is_uncertain() {
    let products = [("Courier", "<2.0", ""), ("Licence Manager", "<2.0", "")];
    check(
        &advisory("Acme ", &products),
        &["Acme Courier 1.9"],
        &["Acme Energy Courier", "Acme Energy Systems Courier 1.9"],
        &["Acme Energy Courier 2.1", "Acme Energy Manager", "Rival Energy Courier"],
    );
    check(&advisory("Acme Energy", &products), &["Acme Energy Courier"], &[], &["Acme Medical Courier"]);
}

#[test]
fn a_revision_a_span_of_releases_or_the_platform_first_is_uncertain() {
    let products = [
        ("TIDAL VP", ">= R6.01.10 | <= R6.09.00", ""),
        ("Pump Emulator", "20-33", ""),
        ("Data Bridge for XC 900M", "vers:all/*", ""),
    ];
    check(
        &advisory("Acme", &products),
        &["Acme Data Bridge for XC 900M"],
        &["Acme TIDAL VP R6.05.00", "Acme Pump Emulator 32", "Acme XC 900M Data Bridge"],
        &["Rival TIDAL VP R6.05.00", "Acme XC 900M", "Acme XC 700M Data Bridge"],
    );
}
