use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::UnixSeconds;
use reqwest::header::{DATE, HeaderMap, HeaderValue, RETRY_AFTER};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::handle::ConnectorTimer;
use super::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, RETRY_AFTER_MAX, StepProgress, StepTrigger,
    parse_retry_after, run_connectors_until_stopped,
};
use crate::TargetStatus;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The pauses after `count` failures in a row, in seconds.
fn pauses(timer: &mut ConnectorTimer, now: &mut Instant, count: usize) -> Vec<u64> {
    let mut pauses = Vec::new();
    for _ in 0..count {
        assert_eq!(timer.take_trigger(*now), Some(StepTrigger::Schedule));
        timer.schedule_retry_with_backoff(StepTrigger::Schedule, None, *now);
        pauses.push((timer.next_step_time() - *now).as_secs());
        *now = timer.next_step_time();
    }
    pauses
}

#[test]
fn the_pause_doubles_up_to_its_limit_and_a_success_resets_it() {
    let mut now = Instant::now();
    let mut timer = ConnectorTimer::new(ConnectorSchedule::from_interval_s(3_600), now);
    assert_eq!(pauses(&mut timer, &mut now, 8), [1, 2, 4, 8, 16, 32, 60, 60]);
    timer.reschedule_after_step(StepTrigger::Schedule, StepProgress::Idle, now);
    assert_eq!(timer.take_trigger(now + seconds(3_599)), None);
    now += seconds(3_600);
    assert_eq!(pauses(&mut timer, &mut now, 2), [1, 2]);
    assert_eq!(pauses(&mut ConnectorTimer::new(ConnectorSchedule::from_interval_s(3), now), &mut now, 4), [1, 2, 3, 3]);
    assert_eq!(
        pauses(&mut ConnectorTimer::new(ConnectorSchedule::from_interval_s(1).with_retry_max(5), now), &mut now, 4),
        [1, 2, 4, 5]
    );
}

#[test]
fn a_wake_up_ends_a_back_off_but_not_retry_after() {
    let mut now = Instant::now();
    let mut timer = ConnectorTimer::new(ConnectorSchedule::from_interval_s(3_600), now);
    pauses(&mut timer, &mut now, 6);
    timer.schedule_retry_with_backoff(StepTrigger::Schedule, None, now);
    timer.wake();
    assert_eq!((timer.take_trigger(now), timer.take_trigger(now + seconds(1))), (None, Some(StepTrigger::Wake)));
    timer.schedule_retry_with_backoff(StepTrigger::Wake, Some(seconds(7_200)), now);
    timer.wake();
    assert_eq!(timer.next_step_time(), now + seconds(7_200));
    timer.clear_backoff(now);
    assert_eq!(timer.take_trigger(now), Some(StepTrigger::Wake));
}

#[test]
fn wake_ups_do_not_postpone_the_schedule() {
    let now = Instant::now();
    let mut timer = ConnectorTimer::new(ConnectorSchedule::from_interval_s(60), now);
    timer.reschedule_after_step(StepTrigger::Schedule, StepProgress::Idle, now);
    timer.wake();
    let later = now + seconds(59);
    assert_eq!(timer.take_trigger(later), Some(StepTrigger::Wake));
    timer.reschedule_after_step(StepTrigger::Wake, StepProgress::More, later);
    assert_eq!(timer.take_trigger(later), Some(StepTrigger::Wake));
    timer.reschedule_after_step(StepTrigger::Wake, StepProgress::Postponed(Duration::MAX), later);
    timer.reschedule_after_step(StepTrigger::Wake, StepProgress::Idle, later);
    assert_eq!((timer.take_trigger(later), timer.take_trigger(now + seconds(60))), (None, Some(StepTrigger::Schedule)));
}

#[test]
fn failing_wake_ups_do_not_postpone_the_schedule() {
    let now = Instant::now();
    let mut timer = ConnectorTimer::new(ConnectorSchedule::from_interval_s(3_600), now);
    timer.reschedule_after_step(StepTrigger::Schedule, StepProgress::Idle, now);
    timer.schedule_retry_with_backoff(StepTrigger::Wake, None, now);
    timer.schedule_retry_with_backoff(StepTrigger::Wake, None, now);
    timer.wake();
    assert_eq!(timer.take_trigger(now + seconds(1)), Some(StepTrigger::Schedule));
}

#[test]
fn retry_after_is_read_as_seconds_or_date_and_limited() {
    let read = |value: &'static str| {
        let date = HeaderValue::from_static("Sun, 06 Nov 1994 08:49:37 GMT");
        parse_retry_after(&HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(value)), (DATE, date)]))
    };
    assert_eq!(read("120"), Some(seconds(120)));
    assert_eq!(read("Sun, 06 Nov 1994 08:51:07 GMT"), Some(seconds(90)));
    assert_eq!(read("Sun, 06 Nov 1994 08:00:00 GMT"), Some(Duration::ZERO));
    assert_eq!(read("99999999999999999999999"), Some(RETRY_AFTER_MAX));
    assert_eq!([read(""), read("-1"), read("soon"), parse_retry_after(&HeaderMap::new())], [None; 4]);
}

fn handle(every: u64) -> ConnectorHandle {
    ConnectorHandle::with_clock(
        Arc::new(|| UnixSeconds(1_000)),
        None,
        TargetStatus::default(),
        ConnectorSchedule::from_interval_s(every),
    )
}

/// Reports the health at the start of each step, and panics where the script has `None`.
struct Scripted {
    handle: ConnectorHandle,
    script: std::vec::IntoIter<Option<Result<StepProgress, ConnectorFailure>>>,
    seen: mpsc::UnboundedSender<TargetStatus>,
}

impl Connector for Scripted {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        self.seen.send(self.handle.status()).unwrap();
        match self.script.next() {
            Some(outcome) => outcome.expect("a scripted panic"),
            None => std::future::pending().await,
        }
    }
}

#[tokio::test]
async fn failures_and_panics_show_in_the_health_until_a_success() {
    let (seen, mut reports) = mpsc::unbounded_channel();
    let postponed = Some(Ok(StepProgress::Postponed(Duration::ZERO)));
    let script = vec![Some(Err(Problem::new("refused").into())), postponed, None, Some(Ok(StepProgress::More))];
    let scripted = |handle: ConnectorHandle| {
        (handle.clone(), Scripted { handle, script: script.clone().into_iter(), seen: seen.clone() })
    };
    let stop = CancellationToken::new();
    let manual = handle(0);
    let running = cresset_tasks::spawn(run_connectors_until_stopped(
        vec![scripted(handle(1)), scripted(manual.clone())],
        stop.clone(),
    ));
    let mut health = Vec::new();
    for _ in 0..5 {
        let status = reports.recv().await.unwrap();
        let cause = status.error.unwrap_or_default().message;
        health.push((cause, status.failing_since, status.last_success));
    }
    let failing = |cause: &str| (cause.to_owned(), Some(1_000), None);
    let new = (String::new(), None, None);
    let working = (String::new(), None, Some(1_000));
    assert_eq!(health, [new, failing("refused"), failing("refused"), failing("internal error"), working]);
    // The last step never ends by itself.
    stop.cancel();
    running.await.unwrap();
    assert_eq!(manual.status(), TargetStatus::default());
}

#[tokio::test]
async fn commands_count_in_the_health_and_a_problem_outlasts_a_success() {
    let handle = handle(0);
    handle.set_item_problem(Some(Problem::new("one item is rejected")));
    assert!(handle.run_operator_command(async { Err::<(), _>(Problem::new("refused").into()) }).await.is_err());
    assert_eq!(handle.status().error, Some(Problem::new("refused")));
    assert_eq!(handle.run_operator_command(async { Ok(7) }).await, Ok(7));
    assert_eq!((handle.status().error, handle.last_failure()), (Some(Problem::new("one item is rejected")), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_step_runs_until_a_restore_is_confirmed() {
    let hub = cresset_hub::startup::fixture::TestHub::start(|_| ()).await;
    let log = &hub.services.log;
    let set_wait =
        |at| log.membership.update_restrictions(log.now(), |orders| orders.unconfirmed_restore = at).unwrap();
    set_wait(Some(log.now()));

    let info = crate::HubInfo::new(log);
    let direction = crate::feature::ConnectorDirection::Push;
    let handle = ConnectorHandle::new(&info, "siem", "soc", direction, ConnectorSchedule::from_interval_s(1));
    let (seen, mut steps) = mpsc::unbounded_channel();
    let connector = Scripted { handle: handle.clone(), script: Vec::new().into_iter(), seen };
    let stop = tokio_util::sync::CancellationToken::new();
    cresset_tasks::spawn(run_connectors_until_stopped(vec![(handle, connector)], stop));
    assert!(tokio::time::timeout(std::time::Duration::from_millis(1_500), steps.recv()).await.is_err());

    set_wait(None);
    assert!(steps.recv().await.is_some());
}
