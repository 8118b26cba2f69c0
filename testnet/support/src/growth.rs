//! Checks that work grows no faster than its input, on a machine of any speed and under any load.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The whole input is compared with this many parts of it, so quadratic work costs this many times more.
const PARTS: usize = 32;
/// Allows for caches and logarithmic factors.
const RATIO_MAX: u32 = 6;
/// Work that costs less than this is dominated by noise.
const NOISE: Duration = Duration::from_millis(50);

/// Runs `work` once with `size`, and compares its processor time with that of the same amount in small parts.
///
/// # Panics
/// If the whole costs much more than its parts.
pub fn assert_linear(what: &str, size: usize, work: impl Fn(usize)) {
    let parts = measure_thread_cpu_time(|| (0..PARTS).for_each(|_| work(size / PARTS)));
    let whole = measure_thread_cpu_time(|| work(size));
    assert!(whole <= parts * RATIO_MAX + NOISE, "{what}: size {size} takes {whole:?}, but {parts:?} in {PARTS} parts");
}

fn measure_thread_cpu_time(work: impl FnOnce()) -> Duration {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("processor time is not negative");
    let start = now();
    work();
    now() - start
}
