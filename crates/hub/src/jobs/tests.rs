use std::time::Instant;

use futures::FutureExt;

use super::{WAIT_S_MAX, *};

const SHORT: Duration = Duration::from_millis(20);
const LONG: Duration = Duration::from_secs(3_600);
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn list_causes(failures: &JobFailures) -> Vec<String> {
    failures.list(Instant::now()).into_iter().map(|job| format!("{}: {}", job.name, job.cause)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_is_retried_after_a_pause_and_listed_until_a_step_succeeds() {
    let failures = JobFailures::default();
    let mut outcomes =
        [Err(ServiceError::internal("first")), Err(ServiceError::internal("second")), Ok(Next::Now), Ok(Next::Done)]
            .into_iter();
    let mut listed = Vec::new();

    let began = Instant::now();
    let job = Job::new(&failures, "sweep").run(Next::After(SHORT), || {
        listed.push(list_causes(&failures).concat());
        outcomes.next().unwrap()
    });
    timeout(TEST_TIMEOUT, job).await.unwrap();

    assert_eq!(listed, ["", "sweep: first", "sweep: second", ""]);
    assert!(began.elapsed() >= 2 * SHORT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notice_during_a_step_causes_another_step() {
    let signal = Notify::new();
    let value = watch::Sender::new(());
    let job = Job::new(&JobFailures::default(), "sweep").woken_by(&signal).watching(value.subscribe());

    let mut steps = 0;
    let job = job.run(Next::Done, || {
        steps += 1;
        match steps {
            1 | 3 => signal.notify_one(),
            2 | 4 => value.send_replace(()),
            _ => return Ok(Next::Done),
        }
        Ok(if steps < 3 { Next::Notice } else { Next::NoticeOrAfter(LONG) })
    });
    timeout(TEST_TIMEOUT, job).await.unwrap();
    assert_eq!(steps, 5);
}

#[tokio::test]
async fn a_notice_outlasts_a_pause_and_wakes_once() {
    let signal = Notify::new();
    let value = watch::Sender::new(());
    let mut job = Job::new(&JobFailures::default(), "sweep").woken_by(&signal).watching(value.subscribe());
    assert_eq!(job.wait(Next::NoticeOrAfter(SHORT)).await, Wake::Time);

    signal.notify_one();
    value.send_replace(());
    assert_eq!(job.wait(Next::After(SHORT)).await, Wake::Time);
    assert_eq!(job.wait(Next::Notice).now_or_never(), Some(Wake::Notice));
    assert_eq!(job.wait(Next::Notice).now_or_never(), Some(Wake::Notice));
    assert_eq!(job.wait(Next::Notice).now_or_never(), None);
}

#[tokio::test]
async fn a_closed_source_gives_no_notices() {
    let value = watch::Sender::new(());
    let mut job = Job::new(&JobFailures::default(), "sweep").watching(value.subscribe());
    drop(value);
    assert_eq!(job.wait(Next::NoticeOrAfter(SHORT)).await, Wake::Time);
    assert_eq!(job.wait(Next::Notice).now_or_never(), None);
}

#[tokio::test]
async fn gathering_outlasts_the_deadline_without_losing_the_notice() {
    let signal = Notify::new();
    let mut job = Job::new(&JobFailures::default(), "sweep").woken_by(&signal).gathering(2 * SHORT);
    signal.notify_one();

    let began = Instant::now();
    assert_eq!(job.wait(Next::NoticeOrAfter(SHORT)).await, Wake::Notice);
    assert!(began.elapsed() >= 2 * SHORT);
}

#[test]
fn the_pause_until_a_deadline_has_both_bounds() {
    let until = |deadline: Option<u64>| Next::notice_or_deadline(deadline.map(UnixSeconds), UnixSeconds(100), LONG);
    assert_eq!(until(Some(107)), Next::NoticeOrAfter(Duration::from_secs(7)));
    assert_eq!(until(Some(99)), Next::NoticeOrAfter(DEADLINE_PAUSE_MIN));
    assert_eq!(until(Some(u64::MAX)), Next::NoticeOrAfter(LONG));
    assert_eq!(until(None), Next::NoticeOrAfter(LONG));
}

#[test]
fn a_waiting_job_is_listed_only_after_a_while_and_not_after_its_end() {
    let failures = JobFailures::default();
    let job = Job::new(&failures, "sweep");
    job.record(Err(ServiceError::retryable_error("the log is not open")));
    assert_eq!(failures.list(Instant::now()), []);

    let later = Instant::now() + Duration::from_secs(WAIT_S_MAX);
    job.record(Err(ServiceError::retryable_error("the roster is not confirmed")));
    let [listed] = failures.list(later).try_into().unwrap();
    assert_eq!((&*listed.reason, &*listed.cause), ("busy", "the roster is not confirmed"));

    drop(job);
    assert_eq!(failures.list(later), []);
}
