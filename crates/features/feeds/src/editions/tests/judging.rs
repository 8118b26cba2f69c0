//! An edition is counted, guarded and reported by what other hubs can block.

use cresset_hub::benign::BenignEntryOptions;
use cresset_hub::publish::response::FeedCounts;

use super::*;

/// A table with one row for each number, which stands for `N` in `row`.
fn table(header: &str, row: &str, numbers: Range<usize>) -> String {
    numbers.fold(format!("{header}\n"), |text, number| text + &row.replace('N', &number.to_string()) + "\n")
}

fn confirmed() -> PublishQuery {
    PublishQuery { confirm_edition: true, ..query() }
}

impl Bench {
    async fn expect_refusal(&self, text: String, query: PublishQuery, reason: &str) {
        let blocked = self.blocked().await;
        let error = self.send(text.clone(), query).await.expect_err(&text);
        assert!(error.message.contains(reason), "{text}: {error}");
        assert_eq!(self.blocked().await, blocked);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_column_keeps_the_values_listed_or_needs_confirmation() {
    let bench = Bench::start().await;
    bench.send(table("ip,count", "203.0.113.N,7", 1..6), query()).await.unwrap();
    let with_asn = |numbers| table("ip,count,asn", "203.0.113.N,7,64500", numbers);
    for (numbers, kept) in [(1..6, 5), (2..7, 4)] {
        let change = bench.send(with_asn(numbers), query()).await.unwrap().feed.unwrap();
        assert_eq!((change.kept, change.counts.blockable), (kept, 5));
    }

    for (header, row, reason) in [
        ("ip,count,sinkhole", "203.0.113.N,7,a", "0 blockable, 5 held"),
        ("ip,count,cvss", "203.0.113.N,7,9", "lists nothing"),
        ("ip,to_ids", "203.0.113.N,0", "0 held, 5 ignored"),
        ("ip,expires", "203.0.113.N,2001-01-01", "lists nothing"),
        ("ip,count", "4N.128.0.0/12,7", "lists nothing"),
        ("ip,domain", "203.0.113.N,host-N.example", "new column `domain`"),
    ] {
        bench.expect_refusal(table(header, row, 2..7), PublishQuery { max_drop: Some(100), ..query() }, reason).await;
    }
    assert!(bench.send(with_asn(2..7), query()).await.unwrap().feed.unwrap().unchanged);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_meanings_of_columns_last_and_a_lost_one_is_noticed() {
    let bench = Bench::start().await;
    let edition =
        |header, numbers| table(header, "host-N.example,ns.example,no", numbers) + "good.example,ns.example,yes\n";
    let columns = Some("eins=domain;3=benign".to_owned());
    bench.send(edition("eins,zwei,drei", 0..5), PublishQuery { columns, ..query() }).await.unwrap();
    for first in 1..3 {
        let change = bench.send(edition("eins,zwei,drei", first..first + 5), query()).await.unwrap().feed.unwrap();
        assert_eq!(change.counts, FeedCounts { blockable: 5, held: 0, ignored: 1 });
    }
    assert_eq!(bench.blocked().await, values(2..7));
    bench.expect_refusal(edition("eins,zwei,vier", 2..7), query(), "lacks the benign column `drei`").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_may_replace_all_its_values_but_not_shrink_or_lose_its_pap() {
    let bench = Bench::start().await;
    bench.publish(0..10).await;
    assert_eq!(bench.publish(10..20).await.feed.unwrap().dropped, 10);
    bench.expect_refusal(list(20..24), query(), "drops 6 of 10").await;
    bench.expect_refusal(list(10..20), PublishQuery { pap: None, ..query() }, "states no PAP").await;
    bench.expect_refusal(table("", "203.0.113.N", 1..11), query(), "other types").await;

    let planned = bench.send(list(20..24), PublishQuery { dry_run: true, ..query() }).await.unwrap();
    assert!(planned.warnings.iter().any(|warning| warning.contains("needs confirmation")));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_confirmed_empty_edition_empties_the_feed() {
    let bench = Bench::start().await;
    for empty in ["domain,count\n", "value,tlp\n", "# No entries\n", "", r#"{"status":"ok","data":[]}"#] {
        bench.publish(0..4).await;
        bench.expect_refusal(empty.to_owned(), query(), "it is empty").await;
        bench.expect_refusal("Too many requests, try later\n".to_owned(), confirmed(), "neither rules nor").await;
        assert_eq!(bench.send(empty.to_owned(), confirmed()).await.unwrap().feed.unwrap().dropped, 4);
        assert!(bench.blocked().await.is_empty());
        bench.send(empty.to_owned(), query()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_label_takes_effect_even_in_a_doubtful_edition() {
    let bench = Bench::start().await;
    for (number, (text, blockable, is_doubtful)) in [
        (format!("# TLP:RED\n{}", list(0..10)), 0, false),
        (format!("# PAP:RED\n{}", list(0..10)), 0, false),
        (format!("# Do not share\n{}", list(0..10)), 0, false),
        (format!("# TLP:RED\n{}", list(0..2)), 0, true),
        (format!("# Do not share\n{}", list(0..2)), 0, true),
        (format!("# PAP:AMBER\n{}", list(0..2)), 0, true),
        (format!("# TLP:AMBER\n# TLP:PURPLE\n{}", list(0..2)), 0, true),
        ("# TLP:RED\n".to_owned(), 0, true),
        ("# TLP:GREEN\nvalue,tlp\nhost-0.example,red\nhost-1.example,green\n".to_owned(), 1, true),
    ]
    .into_iter()
    .enumerate()
    {
        let query = PublishQuery { feed: Some(format!("feed-{number}")), ..query() };
        bench.send(list(0..10), query.clone()).await.unwrap();
        let change = bench.send(text.clone(), query).await.expect(&text).feed.unwrap();
        assert_eq!((change.dropped, change.doubt.is_some()), (10 - blockable, is_doubtful), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_trust_the_networks_of_one_feed() {
    let bench = Bench::start().await;
    let networks = "42.128.0.0/12 ; SBL1\n9.9.8.0/22 ; SBL2\n42.0.0.0/8 ; SBL3\n198.41.0.0/24 ; SBL4\n9.9.9.9 ; SBL5\n";
    let feed = [bench.send(networks.to_owned(), query()).await.unwrap().uuid];
    bench.send("42.160.0.0/12\n".to_owned(), PublishQuery { feed: Some("other".into()), ..query() }).await.unwrap();
    assert!(bench.blocked().await.is_empty());

    let benign = bench.hub.context.publisher.benign();
    let options = BenignEntryOptions { by: "an operator".into(), reason: "hijacked".into(), lifetime_s: None };
    benign.mark_benign_or_allowed(&feed, true, &options).unwrap();
    assert_eq!(Vec::from_iter(bench.blocked().await), ["42.128.0.0/12", "9.9.8.0/22"]);
    benign.mark_benign_or_allowed(&["42.130.0.1".to_owned()], false, &options).unwrap();
    assert_eq!(Vec::from_iter(bench.blocked().await), ["9.9.8.0/22"]);
    benign.remove(&feed).unwrap();
    assert!(bench.blocked().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_flag_needs_confirmation_and_a_refused_restriction_cancels_held_editions() {
    let bench = Bench::start().await;
    let flagged = |host: u8| format!(r#"[{{"domain":"a.example","private":true}},{{"domain":"{host}.example"}}]"#);
    bench.send(flagged(1), query()).await.unwrap();
    bench.send(flagged(2), PublishQuery { hold_s: Some(600), ..query() }).await.unwrap();
    let count_holds = || bench.hub.context.publisher.review().list_unsent().unwrap().len();

    let unflagged = r#"[{"domain":"a.example"},{"domain":"1.example"}]"#;
    let error = bench.send(unflagged.to_owned(), query()).await.unwrap_err();
    assert!(error.message.contains("lacks the flag column `private`"), "{error}");
    assert_eq!(count_holds(), 1);

    let stricter = format!(r#"{{"tlp":"amber","data":{unflagged}}}"#);
    let error = bench.send(stricter, PublishQuery { to: Some("LU".into()), ..query() }).await.unwrap_err();
    assert!(error.message.contains("cancelled") && error.message.contains("withdrawn"), "{error}");
    assert_eq!(count_holds(), 0);
}

fn with_banner(day: u8, numbers: Range<usize>) -> String {
    format!("# Made on {day} March by our sensors. Please keep this within your team.\n{}", list(numbers))
}

#[tokio::test(flavor = "multi_thread")]
async fn new_prose_waits_beside_the_last_edition_unless_that_is_restricted_too() {
    let bench = Bench::start().await;
    let feed = uuid_of(&bench.publish(0..10).await);
    for day in [1, 2] {
        let waiting = bench.send(with_banner(day, 1..11), query()).await.unwrap();
        assert!(waiting.release.is_none() && waiting.not_released.is_some());
        assert_eq!((bench.blocked().await, bench.stored_editions(&feed)), (values(0..10), 1));
    }
    bench.expect_refusal(with_banner(3, 0..3), query(), "drops 7 of 10").await;

    let red_row = with_banner(3, 1..11) + "host-1.example # TLP:RED\n";
    bench.send(red_row, query()).await.unwrap();
    assert!(!bench.blocked().await.contains("host-1.example"));
}

#[tokio::test(flavor = "multi_thread")]
async fn prose_that_a_person_has_accepted_holds_no_later_edition() {
    let bench = Bench::start().await;
    bench.send(with_banner(1, 0..10), PublishQuery { asks_about_text: true, ..query() }).await.unwrap();
    bench.send(with_banner(22, 1..11), query()).await.unwrap();
    assert_eq!(bench.blocked().await, values(1..11));

    bench.send(format!("# Tylko do wiadomości adresata.\n{}", with_banner(23, 2..12)), query()).await.unwrap();
    assert_eq!(bench.blocked().await, values(1..11));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_banner_of_a_known_feed_needs_no_review_unless_it_limits_the_audience() {
    let bench = Bench::start().await;
    let known = || PublishQuery { feed: Some("blocklist-de".to_owned()), ..query() };
    bench.send(format!("# For questions please write to us.\n{}", list(0..10)), known()).await.unwrap();
    bench.send(with_banner(1, 1..11), known()).await.unwrap();
    assert_eq!(bench.blocked().await, values(0..10));
}
