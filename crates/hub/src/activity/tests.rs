//! The activity record of a running hub.

use std::ops::ControlFlow;

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::log::events::ActionKind;

use super::*;
use crate::startup::fixture::TestHub;

const USER: Subject = Subject::User(4_711);

fn list(activity: &ActivityLog, index: RecordIndex) -> Vec<ActivityRecord> {
    let mut records = Vec::new();
    let unreadable = activity.visit(index, UnixSeconds(0), &mut |record| {
        records.push(record);
        ControlFlow::Continue(())
    });
    assert_eq!(unreadable.unwrap(), 0);
    records
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_encrypted_and_expire_with_all_their_rows() {
    let hub = TestHub::start(|_| ()).await;
    let activity = &hub.services.log.activity;
    let began = hub.services.log.confirmed_now();
    activity.record(USER.into(), Activity::Use { is_refused: false });
    for _ in 0..100 {
        activity.record_order(ActionKind::OtherChange, 4_711, "a telltale order".to_owned());
    }
    activity.seal(began, |_| Ok(())).unwrap();

    for file in std::fs::read_dir(hub.services.store.path()).into_iter().flatten() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap_or_default();
        assert!(!bytes.windows(8).any(|window| window == b"telltale" || window == b"uid:4711"));
    }

    let expire_at = |time: u64| while activity.delete_expired_page(UnixSeconds(time)).unwrap() {};
    expire_at(began.0 + activity.keep_s() - 1);
    assert_eq!(list(activity, RecordIndex::Subject(USER)).len(), 101);

    expire_at(hub.services.log.confirmed_now().0 + activity.keep_s());
    for prefix in ["private/activity/", "activity/index/", "activity/seal/"] {
        assert_eq!(hub.services.store.cursors.cursor_names(prefix).unwrap(), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_loses_nothing_and_an_interruption_is_a_gap() {
    let hub = TestHub::start(|_| ()).await;
    for _ in 0..5 {
        hub.services.log.activity.record(USER.into(), Activity::Use { is_refused: false });
    }
    record_offline_action(&hub.config, ActionKind::Backup, "backup /mnt".to_owned());

    let hub = hub.restart().await;
    let activity = &hub.services.log.activity;
    assert_eq!(list(activity, RecordIndex::Subject(USER)).iter().map(|record| record.times).sum::<u64>(), 5);
    assert!(list(activity, RecordIndex::Gaps).is_empty());
    let orders = list(activity, RecordIndex::Orders);
    assert!(matches!(&orders[1].activity, Activity::Order { text, .. } if text == "backup /mnt"), "{orders:?}");

    // A start without a stop before it.
    activity.record_start(hub.services.log.data_dir.fence_folder(), false);
    assert_eq!(list(activity, RecordIndex::Gaps)[0].activity, Activity::Gap(GapCause::Interruption));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_could_write_nothing_is_a_gap() {
    let hub = TestHub::start(|_| ()).await;
    let without_store = hub.services.log.activity.clone();
    let fence = hub.services.log.data_dir.fence_folder().clone();

    let run_without_store = || {
        without_store.record_start(&fence, false);
        assert!(without_store.close(&fence).unwrap_err().to_string().contains("stopped hub"));
    };
    let hub = hub.restart_after(run_without_store).await;

    let gaps = list(&hub.services.log.activity, RecordIndex::Gaps);
    assert_eq!(Vec::from_iter(gaps.into_iter().map(|gap| gap.activity)), [Activity::Gap(GapCause::Interruption)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_store_only_a_read_of_red_fails() {
    let hub = TestHub::start(|_| ()).await;
    let activity = hub.services.log.activity.clone();
    let _restarted = hub.restart().await;
    let object = ObjectUuid([1; 16]);

    let refused = activity.record_access(USER.into(), AccessAction::Read, object).unwrap_err();
    assert!(refused.to_string().contains("stopped hub"), "{refused}");
    activity.record_access(USER.into(), AccessAction::Downloaded, object).unwrap();
    activity.record_order(ActionKind::AccountChange, 4_711, "account disable".to_owned());

    assert!(activity.flush().unwrap_err().to_string().contains("stopped hub"));
    assert_eq!((activity.counts().stuck, activity.counts().lost), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_log_continues_that_of_earlier_releases() {
    let hub = TestHub::start(|_| ()).await;
    let activity = &hub.services.log.activity;
    let earlier = AccessRecord { action: "read".into(), object: String::new(), account: "earlier".into(), at: 1 };
    for _ in 0..2 {
        hub.services.store.policies.put_access(&serde_json::to_vec(&earlier).unwrap()).unwrap();
        activity.record_access(USER.into(), AccessAction::Read, ObjectUuid([1; 16])).unwrap();
    }

    let newest = |count: usize| {
        let start = activity.find_access_log_page_start(u64::MAX, count).unwrap();
        let entries = activity.read_access_log(start, 10).unwrap();
        Vec::from_iter(entries.into_iter().map(|(_, entry)| entry.unwrap().account))
    };
    assert_eq!(newest(1), ["uid:4711"]);
    assert_eq!(newest(3), ["earlier", "uid:4711", "uid:4711"]);
    assert_eq!(newest(9).len(), 4);
}
