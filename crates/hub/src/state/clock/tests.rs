use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};

use crate::startup::fixture::TestHub;

const JUMP_S: u64 = 40 * SECONDS_PER_DAY;

#[tokio::test(flavor = "multi_thread")]
async fn only_a_majority_confirms_a_jump_and_nobody_hastens_the_clock() {
    let hub = TestHub::start(|_| ()).await;
    let log = &hub.services.log;
    let clock = &log.confirmed_clock;
    let right = log.now();
    let ahead = UnixSeconds(right.0 + JUMP_S);

    assert!(!clock.confirm_by_majority(&[Some(ahead), Some(ahead)]));
    assert_eq!(clock.now(), right);

    hub.shift_wall_clock(JUMP_S.cast_signed());
    for peers in [vec![], vec![Some(ahead), Some(right)], vec![Some(ahead), None], vec![Some(UnixSeconds(u64::MAX))]] {
        assert!(!clock.confirm_by_majority(&peers), "{peers:?}");
        assert_eq!(clock.now(), right);
    }
    assert!(clock.confirm_by_majority(&[Some(ahead), Some(ahead), Some(right)]));
    assert_eq!(clock.now(), ahead);

    hub.shift_wall_clock(-JUMP_S.cast_signed());
    assert_eq!(clock.now(), right);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_hub_accepts_each_jump_after_a_day_of_running_across_restarts() {
    let hub = TestHub::start(|_| ()).await;
    hub.shift_wall_clock(JUMP_S.cast_signed());
    assert_eq!(hub.services.log.confirmed_clock.lag_s(), JUMP_S);
    hub.pass(SECONDS_PER_DAY - 1);

    let hub = hub.restart().await;
    let clock = &hub.services.log.confirmed_clock;
    hub.shift_wall_clock(7_200);
    assert_eq!(clock.lag_s(), JUMP_S + 7_200);
    hub.pass(1);
    assert_eq!(clock.lag_s(), 7_200);
    hub.pass(SECONDS_PER_DAY);
    assert_eq!(clock.lag_s(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_steps_add_up_to_a_jump_that_neither_shortens_nor_stalls_a_wait() {
    let hub = TestHub::start(|_| ()).await;
    let log = &hub.services.log;
    let has_ended = |start: UnixSeconds| log.confirmed_clock.has_wait_ended(start, UnixSeconds(start.0 + 360));
    let before = log.now();

    hub.shift_wall_clock(200);
    assert_eq!(log.confirmed_clock.lag_s(), 0);
    hub.shift_wall_clock(200);
    assert_eq!(log.confirmed_clock.lag_s(), 400);
    let after = log.now();

    hub.pass(359);
    assert_eq!([before, after].map(has_ended), [false, false]);
    hub.pass(1);
    assert_eq!([before, after].map(has_ended), [true, true]);

    let fresh = log.now();
    hub.shift_wall_clock(7_200);
    assert!(!has_ended(fresh));
    hub.pass(360);
    assert!(has_ended(fresh));
}
