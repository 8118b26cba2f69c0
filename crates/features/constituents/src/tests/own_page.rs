//! A constituent's own page.

use cresset_alerts::{AlertAuthor, AlertForm};
use cresset_analysis::exploited::{Day, ExploitedListStore};
use cresset_policy::input::Sector;

use super::*;

const ADVISORY_ID: &str = "e21db18b-332f-5164-9687-cd8ae1690fa4";

async fn warn(concerns: &ConcernService, title: &str, label: &str, sectors: &[&str], related: &[&str]) -> ObjectUuid {
    let owned = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| (*text).to_owned()));
    let form = AlertForm {
        title: title.to_owned(),
        description: "Disconnect <b>remote</b> access.".to_owned(),
        severity: "critical".to_owned(),
        label: label.to_owned(),
        sectors: owned(sectors),
        related: owned(related),
        to: owned(&["EE"]),
        ..AlertForm::default()
    };
    ObjectUuid::parse_hyphenated(&concerns.alerts.send(&AlertAuthor::operator(), form).await.unwrap().id).unwrap()
}

fn change(hub: &TestGateway, concerns: &ConcernService, name: &str, change: impl FnOnce(&mut Account)) {
    hub.context.accounts.update_account(&account(concerns, name).id, change).unwrap();
}

fn assert_in_order(page: &str, texts: &[&str]) {
    let places = Vec::from_iter(texts.iter().map(|text| page.find(text).unwrap_or_else(|| panic!("{text}: {page}"))));
    assert!(places.is_sorted(), "{places:?}: {page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn warnings_come_first_then_infections_then_advisories_in_the_accounts_language() {
    let (hub, concerns) = start().await;
    let grid = constituent(&hub, "Grid", &[TestPermission::NeedToKnow], &["198.51.100.0/24", "Pump Controller 4.1"]);
    change(&hub, &concerns, "Grid", |grid| grid.organisation.sector = Sector::from_name("energy"));
    let for_sector = warn(&concerns, "Wiper in substations", "green", &["energy"], &[]).await;
    warn(&concerns, "Fraud at banks", "green", &["banking"], &[]).await;
    batch(&hub, 1, json!([{ "classification.type": "infected-system", "source.ip": "198.51.100.7" }])).await;
    hub.publish(CSAF_MEDIA_TYPE, ADVISORY.replace("2026-09-14", "2024-02-05")).await;

    let page = hub.get(&grid, "/feeds/mine/page").await.text();
    let warning = ["Open warnings", "Wiper in substations", "Disconnect", "your sector: Energy", "What to do"];
    assert_in_order(&page, &[&warning[..], &["is reported as a victim", "Advisories for", "2024-02-05"]].concat());
    assert!(!page.contains("Fraud") && !page.contains("<b>"), "{page}");

    change(&hub, &concerns, "Grid", |grid| {
        grid.language = Some("de".to_owned());
        grid.time_zone = Some("Asia/Tokyo".to_owned());
    });
    let page = hub.get(&grid, "/feeds/mine/page").await.text();
    let german = ["lang=\"de\"", "Offene Warnungen", "kritisch", "01.09.2026, 17:00 JST", "05.02.2024", "Sprachmodell"];
    assert_in_order(&page, &german);

    concerns.alerts.send_all_clear(&AlertAuthor::operator(), for_sector, "Over.".to_owned()).await.unwrap();
    let page = hub.get(&grid, "/feeds/mine/page").await.text();
    assert!(page.contains("Entwarnung") && page.contains("Wiper") && !page.contains("Offene Warnungen"), "{page}");
    let opened = hub.get(&grid, &format!("/feeds/mine/page?object={}", for_sector.hyphenated())).await.text();
    assert!(opened.contains("Entwarnung") && !opened.contains("Was zu tun ist"), "{opened}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_opens_with_what_the_account_may_read_and_shows_no_trace_of_the_rest() {
    let (hub, concerns) = start().await;
    let water = constituent(&hub, "Water", &[], &["Pump Controller 4.1"]);
    let rail = constituent(&hub, "Rail", &[], &["rail.example"]);
    hub.publish(CSAF_MEDIA_TYPE, ADVISORY).await;
    let values = json!([
        { "type": "domain", "value": "open.evil.example", "to_ids": true },
        { "type": "domain", "value": "narrow.evil.example", "to_ids": true, "Tag": [{ "name": "tlp:amber" }] },
    ]);
    misp(&hub, 1, "green", values).await;
    let id = warn(&concerns, "Pumps attacked", "green", &[], &[ADVISORY_ID, &uuid(1), &uuid(2)]).await;

    let opened = format!("/feeds/mine/page?object={}", id.hyphenated());
    let paths = ["/feeds/mine/page".to_owned(), opened.clone(), format!("/feeds/mine/page?object={}", uuid(2))];
    let pages = async || {
        let mut pages = Vec::new();
        for (key, path) in [&water, &rail].into_iter().flat_map(|key| paths.iter().map(move |path| (key, path))) {
            let reply = hub.get(key, path).await;
            pages.push((reply.status, reply.text()));
        }
        pages
    };
    let before = pages().await;
    assert_in_order(&before[0].1, &[&opened, "Pumps attacked", "Update to 4.2.", "Apply the vendor"]);
    assert!(before[1].1.contains("open[.]evil[.]example") && !before[1].1.contains("narrow"), "{}", before[1].1);
    assert_eq!((before[2].0, before[3].1.contains("Pumps")), (StatusCode::NOT_FOUND, false));

    misp(&hub, 2, "amber", domain("vpn.rail.example")).await;
    for label in ["amber", "red"] {
        let hidden = warn(&concerns, "Hidden", label, &[], &[ADVISORY_ID]).await;
        let reply = hub.get(&water, &format!("/feeds/mine/page?object={}", hidden.hyphenated())).await;
        assert_eq!((reply.status, reply.text()), before[2]);
    }
    assert_eq!(pages().await, before);

    // Staff see that Rail is concerned too, although its page cannot say so.
    let warned = concerns.find_warned_accounts(&concerns.operator_reader(), &id).unwrap().unwrap();
    let is_shown = |account: &Account| concerns.find_warning(account, &id).unwrap().is_some();
    let states = Vec::from_iter(warned.iter().map(|one| (&*one.account.organisation.name, is_shown(&one.account))));
    assert_eq!(states, [("Rail", false), ("Water", true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn advisories_are_paged_by_their_own_date_and_old_exploited_entries_are_folded() {
    let (hub, _) = start().await;
    let water = constituent(&hub, "Water", &[], &["Pump Controller 4.1", "Acme WallOS"]);
    for day in (1..=21).rev() {
        let dated = ADVISORY.replace("2026-09-14", &format!("2024-03-{day:02}"));
        hub.publish(CSAF_MEDIA_TYPE, dated.replace("\"id\": \"EX", &format!("\"id\": \"{day}-EX"))).await;
    }
    let today = Day::from_unix_seconds(hub.context.hub.now()).to_string();
    let entry =
        |cve: &str, day: &str| json!({ "cveID": cve, "vendorProject": "Acme", "product": "WallOS", "dateAdded": day });
    let entries = [entry("CVE-2020-1000", "2021-11-03"), entry("CVE-2026-1001", &today)];
    let list = json!({ "catalogVersion": "1", "count": 2, "vulnerabilities": entries }).to_string();
    ExploitedListStore::new(&hub.context).import(list.as_bytes(), false).unwrap();

    let page = hub.get(&water, "/feeds/mine/page").await.text();
    let folded = "<details><summary>Listed more than 30 days ago (1)";
    assert_in_order(&page, &["2024-03-21", "2024-03-02", "CVE-2026-1001", folded, "CVE-2020-1000"]);
    let cursor = page.split_once("cursor=").unwrap().1.split('"').next().unwrap();
    let older = hub.get(&water, &format!("/feeds/mine/page?section=advisories&cursor={cursor}")).await.text();
    assert!(older.contains("2024-03-01") && !older.contains("2024-03-02") && !page.contains("2024-03-01"), "{older}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_all_clear_stays_on_the_page_of_each_account_of_the_organisation() {
    let (hub, concerns) = start().await;
    let first = constituent(&hub, "Grid", &[], &["198.51.100.0/24"]);
    change(&hub, &concerns, "Grid", |grid| grid.organisation.sector = Sector::from_name("energy"));
    let second = constituent(&hub, "Grid", &[], &["198.51.100.0/24"]);
    let id = warn(&concerns, "Wiper in substations", "green", &["energy"], &[]).await;
    concerns.alerts.send_all_clear(&AlertAuthor::operator(), id, "It was a drill.".into()).await.unwrap();

    for key in [first, second] {
        let page = hub.get(&key, "/feeds/mine/page").await.text();
        assert_in_order(&page, &["All clear", "Wiper in substations", "It was a drill."]);
        assert!(!page.contains("Open warnings") && !page.contains("What to do"), "{page}");
    }
}
