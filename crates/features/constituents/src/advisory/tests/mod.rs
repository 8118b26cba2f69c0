mod spellings;

use serde_json::json;

use super::*;

fn statuses(advisory: &Advisory, asset: &str) -> String {
    let reasons = advisory.match_product(asset, &RegisteredProduct::parse(asset).unwrap());
    reasons.iter().map(|reason| reason.status.name()).collect::<Vec<_>>().join(", ")
}

#[test]
fn real_advisories_concern_the_products_that_they_name() {
    let Some(folder) = cresset_test_support::find_test_data("corpus/csaf/examples20/csaf_2.0/examples/csaf") else {
        return;
    };
    let cisco = "cisco-sa-20180328-smi2";
    let vex = "csaf_vex/2022-evd-uc-06-001";
    for (file, asset, expected) in [
        (cisco, "cisco ios@12.2(55)se3", "affected"),
        (cisco, "cisco ios xe", "affected"),
        (cisco, "cpe:2.3:o:cisco:ios_xe:3.10.0e", "affected"),
        (cisco, "cisco ios xe 17.9.4", ""),
        (cisco, "cpe:2.3:o:apple:ios", ""),
        (cisco, "cisco nx-os", ""),
        ("bsi-2022-0001", "cpe:/a:csaf-tools:cvrf-csaf-converter:1.0.0-rc1", "affected"),
        ("bsi-2022-0001", "cpe:/a:csaf-tools:cvrf-csaf-converter:1.0.0-rc2", ""),
        (vex, "example company abc 3.0", "affected"),
        (vex, "example company abc 4.2", ""),
        (vex, "example company abc 2.7", ""),
        ("csaf_vex/2022-evd-uc-01-ui-001", "example company ghi", "under investigation"),
        ("csaf_vex/sec-vex-2022-0001", "secvisogram", ""),
        ("rhsa-2022_0011", "cpe:/o:redhat:rhel_aus:7.6", "uncertain"),
        ("rhsa-2022_0011", "red hat enterprise linux 7.6", "uncertain"),
        ("rhsa-2022_0011", "red hat enterprise linux 9.2", ""),
        ("rhsa-2022_0011", "pkg:rpm/redhat/telnet@0.17-64.el7", "uncertain"),
        ("rhsa-2022_0011", "pkg:rpm/redhat/telnet@0.17-65.el7_6", ""),
        ("rhsa-2021_5217", "red hat single sign-on 7.5", "uncertain"),
        ("rhsa-2019_1862", "red hat openshift enterprise", "uncertain"),
    ] {
        let document = serde_json::from_slice(&std::fs::read(folder.join(format!("{file}.json"))).unwrap()).unwrap();
        assert_eq!(statuses(&Advisory::from_csaf(&document, false), asset), expected, "{asset} in {file}");
    }
}

#[test]
fn packages_ranges_relationships_and_groups_are_followed() {
    let version = |id: &str, range: &str| json!({ "category": "product_version_range", "name": range, "product": { "product_id": id, "name": id } });
    let branches = [version("old", "vers:intdot/<2.9.2"), version("new", "vers:intdot/>=2.9.2")];
    let document = json!({
        "product_tree": {
            "branches": [{ "category": "vendor", "name": "Acme Controls AG", "branches": [
                { "category": "product_name", "name": "Pump S7-1500 CPU", "branches": branches },
            ] }],
            "full_product_names": [
                { "product_id": "lib", "name": "yaml 5.1", "product_identification_helper": { "purl": "pkg:pypi/yaml@5.1" } },
                { "product_id": "os", "name": "Other OS" },
            ],
            "relationships": [{ "category": "installed_on", "product_reference": "lib", "relates_to_product_reference": "os",
                "full_product_name": { "product_id": "both", "name": "yaml on Other OS" } }],
            "product_groups": [{ "group_id": "pumps", "product_ids": ["old"] }],
        },
        "vulnerabilities": [{
            "cve": "CVE-2026-0001",
            "product_status": { "known_affected": ["old", "both"], "fixed": ["new"] },
            "remediations": [
                { "category": "vendor_fix", "details": "Update to 2.9.2", "group_ids": ["pumps"] },
                { "category": "workaround", "details": "Load safely", "product_ids": ["both"] },
            ],
        }],
    });
    let advisory = Advisory::from_csaf(&document, false);
    for (asset, expected) in [
        ("acme pump s7-1500 cpu 2.9.1", "affected"),
        ("acme pump s7-1500 cpu 2.9.2", ""),
        ("acme pump s7-1500 cpu 2.9", "uncertain"),
        ("acme pump s7-1500", "uncertain"),
        ("cpe:2.3:h:rival:pump_s7-1500_cpu", ""),
        ("pkg:pypi/yaml@5.1", "affected"),
        ("pkg:npm/yaml@5.1", ""),
        ("other os", "uncertain"),
    ] {
        assert_eq!(statuses(&advisory, asset), expected, "{asset}");
    }
    let fixes = |asset| {
        Vec::from_iter(
            advisory.match_product(asset, &RegisteredProduct::parse(asset).unwrap())[0]
                .fixes
                .iter()
                .map(AdvisoryFix::to_string),
        )
    };
    assert_eq!(fixes("pump s7-1500 cpu"), ["vendor fix: Update to 2.9.2"]);
    assert_eq!(fixes("pkg:pypi/yaml"), ["workaround: Load safely"]);
}
