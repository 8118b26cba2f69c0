//! Tests of withdrawals, and of sending withdrawn objects again.

use cresset_federation::limits::REPEAT_SECONDS;
use cresset_hub::state::orders;

use super::*;
use crate::export::job::HEARTBEAT_S;
use crate::export::ledger::{ExportEntry, ExportLedger, REPEATS, SentWithdrawal};

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_crosses_with_its_class_and_is_repeated() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    fixture.publish(1, &[GREEN], &[domain("one.example", &[])]).await;
    fixture.publish(2, &["tlp:red"], &[domain("two.example", &[])]).await;
    let job = fixture.job();
    fixture.run(&job);
    // Neither the hidden object nor the one withdrawn before the next file was ever sent.
    fixture.publish(3, &[GREEN], &[domain("three.example", &[])]).await;
    (1..=3).for_each(|number| fixture.withdraw(number, Class::PersonalData));
    let expected = [withdrawal(1, Class::PersonalData)];
    assert_eq!(withdrawals(&fixture.run(&job)), expected);
    assert!(fixture.run(&job).is_empty());

    fixture.hub.hub.pass(HEARTBEAT_S);
    assert_eq!(withdrawals(&fixture.run(&job)), expected);
    assert!(!fixture.far.has_seen(uuid(2)) && !fixture.far.has_seen(uuid(3)));
    assert_eq!((job.status().objects, job.status().withdrawn), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_narrows_what_was_sent_and_widens_it_again() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    fixture.publish(1, &[GREEN], &[domain("open.example", &[]), domain("narrow.example", &[AMBER])]).await;
    fixture.publish(2, &[AMBER], &[domain("hidden.example", &[])]).await;
    fixture.publish(3, &[GREEN], &[domain("same.example", &[])]).await;
    let job = fixture.job();
    fixture.run(&job);

    fixture.forbid_export("AMBER");
    let files = fixture.run(&job);
    assert_eq!(withdrawals(&files), [withdrawal(1, Class::Error), withdrawal(2, Class::Error)]);
    assert_eq!(objects(&files), [1]);
    assert!(shows(&files, "open.example") && !shows(&files, "narrow.example"));
    // Repeating the withdrawal would also remove the narrower view.
    fixture.hub.hub.pass(HEARTBEAT_S);
    assert_eq!(withdrawals(&fixture.run(&job)), [withdrawal(2, Class::Error)]);

    fixture.forbid_export("CLEAR");
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (vec![1, 2], Vec::new()));
    // The owner's withdrawal is sent as new, although the receiver got an identical one earlier.
    fixture.withdraw(2, Class::Error);
    assert_eq!(withdrawals(&fixture.run(&job)), [withdrawal(2, Class::Error)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_stricter_version_withdraws_the_one_before() {
    let mut fixture = Fixture::bridge(Tlp::Green).await;
    let open = domain("open.example", &[]);
    let turns = domain("turns.example", &[]);
    for number in 1..=3 {
        fixture.publish(number, &[GREEN], &[open.clone(), turns.clone()]).await;
    }
    let job = fixture.job();
    fixture.run(&job);
    fixture.publish_version(1, 5, &[GREEN], &[open.clone(), domain("turns.example", &[AMBER])]).await;
    fixture.publish_version(2, 5, &[AMBER], &[open.clone(), turns.clone()]).await;
    fixture.publish_version(3, 5, &[GREEN], &[open, turns, domain("new.example", &[AMBER])]).await;
    let files = fixture.run(&job);
    assert_eq!(withdrawals(&files), [1, 2].map(|number| withdrawal(number, Class::SourceProtection)));
    assert_eq!(objects(&files), [1, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_account_loses_everything_and_a_mistyped_one_nothing() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    fixture.publish(1, &[GREEN], &[domain("one.example", &[])]).await;
    let job = fixture.job();
    fixture.run(&job);
    let config = ExportConfig { account: "a clinet".into(), ..fixture.far.config() };
    let mistyped = ExportJob::new(&fixture.hub.context, fixture.log(), &config, &[]);
    assert!(fixture.run(&mistyped).is_empty());
    assert!(mistyped.status().target.error.unwrap().message.contains("a clinet"));

    let accounts = fixture.hub.context.accounts.clone();
    let now = fixture.log().now();
    let id = accounts.snapshot().all().next().unwrap().id;
    accounts.update_account(&id, |account| account.disabled = Some(now)).unwrap();
    assert_eq!(withdrawals(&fixture.run(&job)), [withdrawal(1, Class::Error)]);
    accounts.update_account(&id, |account| account.disabled = None).unwrap();
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (vec![1], Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_withdrawals_cross_during_a_stop_and_after_the_agreement() {
    let mut fixture = Fixture::bridge(Tlp::Green).await;
    let job = fixture.job();
    let log = fixture.log().clone();
    fixture.publish(1, &[GREEN], &[domain("one.example", &[])]).await;
    fixture.run(&job);
    fixture.publish(2, &[GREEN], &[domain("two.example", &[])]).await;
    let order = orders::OperatorDecision { uid: 1_001, at: log.now(), reason: "a wrong label".into() };
    log.membership.update_restrictions(log.now(), |orders| orders.releases = Some(order)).unwrap();
    fixture.withdraw(1, Class::Error);
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (Vec::new(), vec![withdrawal(1, Class::Error)]));
    assert_eq!(job.status().paused.as_deref(), Some("releases are stopped"));
    log.membership.update_restrictions(log.now(), |orders| orders.releases = None).unwrap();
    assert_eq!(objects(&fixture.run(&job)), [2]);

    fixture.hub.hub.pass(86_400);
    fixture.publish(3, &[GREEN], &[domain("three.example", &[])]).await;
    fixture.withdraw(2, Class::Error);
    let files = fixture.run(&job);
    assert_eq!(withdrawals(&files), [1, 2].map(|number| withdrawal(number, Class::Error)));
    assert!(objects(&files).is_empty() && job.status().paused.unwrap().contains("agreement ended"));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_withdrawals_are_repeated_in_turn_and_for_thirty_days() {
    let hub = TestGateway::start().await;
    let mut ledger = ExportLedger::open(&hub.context.storage, &RECEIVER).unwrap();
    let count = 3 * REPEATS as u64;
    let object = |number: u64| ObjectUuid(u128::from(number).to_be_bytes());
    for number in 0..count {
        let mut entry = ExportEntry::default();
        entry.record_withdrawal(SentWithdrawal::new(version(0), Class::Error, 1, UnixSeconds(number)));
        ledger.replace_entry(&object(number), &ExportEntry::default(), &entry);
    }
    ledger.commit().unwrap();
    let mut repeats = |now: u64| {
        let repeats = ledger.select_repeats_and_prune_expired(UnixSeconds(now)).unwrap();
        ledger.commit().unwrap();
        BTreeSet::from_iter(repeats.into_iter().map(|withdrawal| withdrawal.uuid))
    };
    let first = repeats(count);
    let second = repeats(count);
    assert_eq!((first.len(), (&first | &second).len()), (2 * REPEATS, 3 * REPEATS));
    assert!(first.contains(&object(count - 1)) && second.contains(&object(count - 1)));
    assert_eq!(repeats(count - 1 + REPEAT_SECONDS), BTreeSet::from([object(count - 1)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_withdrawals_and_the_statement_cross_while_an_officer_suspends_the_hub() {
    let mut fixture = Fixture::bridge(Tlp::Green).await;
    let job = fixture.job();
    let log = fixture.log().clone();
    fixture.publish(1, &[GREEN], &[domain("one.example", &[])]).await;
    fixture.run(&job);
    let statements = [fixture.hub.hub.suspension(log.me, 3_600)];
    log.membership.accept_suspensions(&statements, log.now()).unwrap();
    fixture.publish(2, &[GREEN], &[domain("two.example", &[])]).await;
    fixture.withdraw(1, Class::Error);
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (Vec::new(), vec![withdrawal(1, Class::Error)]));
    assert_eq!(files[0].suspensions, statements);
    assert!(job.status().paused.unwrap().contains("suspended by `officer-1`"));

    fixture.hub.hub.pass(1);
    log.membership.accept_suspensions(&[fixture.hub.hub.suspension(log.me, 1)], log.now()).unwrap();
    assert_eq!(objects(&fixture.run(&job)), [2]);
}
