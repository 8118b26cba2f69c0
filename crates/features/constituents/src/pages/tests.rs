//! The pages about constituents, without a browser.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_ui::fixture::{Browser, account};

use crate::ConcernService;

#[tokio::test(flavor = "multi_thread")]
async fn an_advisory_leads_to_its_constituents_and_says_who_may_not_read_it() {
    let hub = TestGateway::start().await;
    hub.account_of("=Water <b>", AccountKind::Constituent, &[]);
    hub.set_assets("=Water <b>", &["Pump Controller 4.1"]);
    let water = hub.context.accounts.snapshot().all().next().unwrap().id;
    let advisory = include_str!("../../../../../testnet/samples/advisory.json").replace("\"GREEN\"", "\"AMBER\"");
    hub.publish(CSAF_MEDIA_TYPE, advisory.clone()).await;
    let browser = Browser::for_feature(&hub, Arc::new(ConcernService::new(&hub.context)), &[]);
    let object = "/objects/e21db18b-332f-5164-9687-cd8ae1690fa4/constituents";
    let own = format!("/constituents/{water}");
    let paths = [object.to_owned(), own.clone(), format!("{object}.csv"), format!("{own}/concerns.csv")];
    let mut before = Vec::new();
    for path in &paths {
        let text = browser.get(path).await.text();
        assert!(text.contains("CVE-2026-990042") && text.contains("Update to 4.2."), "{text}");
        assert!(path.ends_with(".csv") || (text.contains("May not read it") && !text.contains("Water <b>")));
        before.push(text);
    }
    assert!(before[2].contains("\"'=Water <b>\"") && before[3].contains(",no,affected,"), "{before:?}");

    let hidden = advisory.replace("\"AMBER\"", "\"RED\"").replace("\"id\": \"EX", "\"id\": \"RED-EX");
    hub.publish(CSAF_MEDIA_TYPE, hidden).await;
    for (path, before) in paths.iter().zip(&before).skip(2) {
        assert_eq!(browser.get(path).await.text(), *before);
    }
    let analyst = account(&hub, AccountKind::Person, &[]);
    assert_eq!(browser.get(&format!("/constituents/{analyst}")).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_against_csv_files_holds_for_these_too() {
    let hub = TestGateway::start().await;
    hub.account_of("Water", AccountKind::Constituent, &[]);
    hub.set_assets("Water", &["Pump Controller 4.1"]);
    let own = format!("/constituents/{}", hub.context.accounts.snapshot().all().next().unwrap().id);
    hub.publish(CSAF_MEDIA_TYPE, include_str!("../../../../../testnet/samples/advisory.json")).await;
    let rule = r#"@id("no-csv") @words("nothing goes into a spreadsheet")
        forbid (principal, action == Action::"export", resource) when { context.surface == "csv" };"#;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: rule.into() };
    let at = hub.context.hub.now();
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at };
    cresset_tasks::block_in_place(|| national::adopt_bundle(&hub.hub.services.policy, &proposal, &by)).unwrap();
    let browser = Browser::for_feature(&hub, Arc::new(ConcernService::new(&hub.context)), &[]);
    let object = "/objects/e21db18b-332f-5164-9687-cd8ae1690fa4/constituents";
    for (page, file) in [(object, format!("{object}.csv")), (own.as_str(), format!("{own}/concerns.csv"))] {
        assert!(browser.get(page).await.text().contains("CVE-2026-990042"), "{page}");
        assert!(!browser.get(&file).await.text().contains("CVE-2026-990042"), "{file}");
    }
}
