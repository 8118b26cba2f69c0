//! Import and export.

use axum::http::StatusCode;

use super::{account, admin, import};
use crate::accounts::{AssetLists, ImportOptions, ImportReport};
use crate::fixture::TestGateway;

const TABLE: &str = "\
organisation,name,sector,need_to_know,email,networks,domains,products
Österreich Grid,soc,energy,yes,soc@grid.example,\"198.51.100.0/24, 2001:db8::/48\",grid.example,\"Cisco Systems, Inc. IOS;\"
Österreich Grid,firewall,energy,no,,,,
Bank,,banking,yes,,,,
";

fn counts(report: &ImportReport) -> [usize; 3] {
    [report.created, report.updated, report.unchanged]
}

fn assets(hub: &TestGateway, organisation: &str) -> AssetLists {
    AssetLists::from_assets(account(hub, organisation).assets.as_deref())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_creates_working_accounts_and_changes_nothing_when_it_is_repeated() {
    let hub = TestGateway::start().await;
    let dry = admin(&hub).import_accounts_file(
        1_001,
        TABLE.into(),
        &ImportOptions { dry_run: true, ..ImportOptions::default() },
    );
    let dry = dry.unwrap();
    assert_eq!((counts(&dry), dry.without_assets, hub.context.accounts.snapshot().count()), ([3, 0, 0], 1, 0));
    assert!(dry.accounts.iter().all(|account| account.key.is_none()));

    let report = import(&hub, TABLE).unwrap();
    let firewall = hub.get(report.accounts[1].key.as_ref().unwrap(), "/accounts/assets").await;
    assert_eq!(firewall.status, StatusCode::OK);
    assert_eq!(firewall.json()["networks"], serde_json::json!(["198.51.100.0/24", "2001:db8::/48"]));
    assert_eq!(assets(&hub, "Österreich Grid").products, ["cisco systems, inc. ios"]);

    let saved = "Constituents;;\r\n\r\nOrganization;Name;Sector;Need to know;E-Mail;IPv4;IPv6;Domains;Products;\r\n\
        Österreich Grid;soc;Energy;WAHR;SOC <soc@Grid.example>;198.51.100.0 - 198.51.100.255;2001:db8::/48;grid.example;\
        \"Cisco Systems, Inc. IOS;\";\r\n;;;;\r\nÖsterreich Grid; firewall ;energy;FALSCH;-\r\nBank;;banking;x\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{saved}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let exported = admin(&hub).export_constituents_csv(None).into_bytes();
    let pasted = TABLE.replace("Österreich Grid", "O\u{308}sterreich\u{a0}Grid\u{200b}").into_bytes();
    for file in [TABLE.into(), pasted, format!("\u{feff}{saved}").into_bytes(), utf16, exported] {
        let again = import(&hub, file).unwrap();
        assert_eq!((counts(&again), again.keys), ([0, 0, 3], 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_touches_only_its_columns_and_widens_nothing_by_an_empty_cell() {
    let hub = TestGateway::start().await;
    import(&hub, TABLE).unwrap();
    let rows = "organisation,name,networks\nÖsterreich Grid,soc,203.0.113.0/24\nÖsterreich Grid,soc,192.0.2.0/24";
    assert_eq!(counts(&import(&hub, rows).unwrap()), [0, 1, 0]);
    let grid = assets(&hub, "Österreich Grid");
    assert_eq!(grid.networks, ["192.0.2.0/24", "203.0.113.0/24"]);
    assert_eq!(grid.domains, ["grid.example"]);

    import(&hub, "organisation,disabled\nBank,yes").unwrap();
    let empty = "organisation,name,disabled,networks,domains,products\nÖsterreich Grid,soc,,,,\nBank,,,,,";
    assert_eq!(counts(&import(&hub, empty).unwrap()), [0, 0, 2]);

    let renewed = admin(&hub).import_accounts_file(
        1_001,
        TABLE.into(),
        &ImportOptions { new_keys: true, ..ImportOptions::default() },
    );
    assert_eq!(renewed.unwrap().keys, 2, "the disabled account gets none");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_table_names_its_places_and_changes_nothing() {
    let hub = TestGateway::start().await;
    let several = "organisation,need_to_know,domains\nA,yes,a.example\nB,maybe,\nC,no,co.uk";
    for (table, expected) in [
        (several, "line 3, column 2: `maybe` is neither yes nor no\n  line 4, column 3: `co.uk` is a public suffix"),
        ("organisation,email,netwroks\nA,,192.0.2.0/24", "line 1, column 3: unknown column `netwroks`"),
        ("organisation,networks\nA,192.0.2.0/24,203.0.113.0/24", "line 2 has 3 cells"),
        ("organisation,email\nA,a@a.example\nA,b@b.example", "line 3, column 2: line 2 has the same account"),
        ("organisation,name,domains\nA,x,a.example\nA,y,b.example", "line 3: line 2 gives this organisation other"),
        ("id,name\n0123456789abcdef,x", "line 2, column 1: no constituent's account has this id"),
        ("organisation,name\n\"A,x\nB,y", "the quotation mark in line 2"),
        ("A,192.0.2.0/24", "the first line must name the columns"),
    ] {
        let error = import(&hub, table).unwrap_err();
        assert!(error.starts_with("nothing was imported") && error.contains(expected), "{error}");
    }
    assert_eq!(hub.context.accounts.snapshot().count(), 0);
    let options = ImportOptions { ignore_columns: "Phone".into(), ..ImportOptions::default() };
    assert_eq!(
        admin(&hub).import_accounts_file(1_001, "organisation,phone\nA,112".into(), &options).unwrap().created,
        1
    );
}
