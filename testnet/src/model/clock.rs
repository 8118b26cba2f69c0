//! The hubs' clock in the model test. Whenever everything is idle, it skips ahead, so timers cost no waiting.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::idle::IdleDetector;
use crate::preload::ShiftedClock;

/// Below the hubs' shortest timeout, because a thread can wake while the others are examined.
const TICK: Duration = Duration::from_millis(700);
/// The ticks with which every wait ends. Each lets work go on that has paused for a moment.
const SHORT_TICKS: u32 = 12;
/// What a longer wait skips at once before those. Each tick wakes all periodic jobs, which costs more than the hubs' real work.
const LONG_TICK: Duration = Duration::from_secs(3);
const BUSY_PAUSE: Duration = Duration::from_millis(2);
/// Real time after which hubs that are never idle count as stuck.
const BUSY_MAX: Duration = Duration::from_secs(300);
/// The clock starts in the past, so that the test's HTTPS clients, which have the real time, accept the hubs' certificates.
const START_DAY: i64 = -60;

pub(super) struct TestClock {
    pub(super) shifted: ShiftedClock,
    waits: mpsc::Sender<Wait>,
    stop: Arc<AtomicBool>,
    ticker: Option<JoinHandle<()>>,
}

/// Somebody who waits for idle time to pass.
struct Wait {
    remaining: Duration,
    ticks: mpsc::Sender<Progress>,
}

#[derive(PartialEq, Eq)]
enum Progress {
    Waiting,
    Over,
}

impl TestClock {
    pub(super) fn start(directory: &Path) -> Result<Self> {
        let shifted = ShiftedClock::create_skippable(directory)?;
        shifted.set_offset_days(START_DAY)?;

        let (waits, new_waits) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let ticker = std::thread::spawn({
            let shifted = shifted.clone();
            let stop = stop.clone();
            move || {
                if let Err(error) = tick_while_idle(&shifted, &new_waits, &stop) {
                    eprintln!("error: the test clock has stopped: {error:#}");
                }
            }
        });
        Ok(Self { shifted, waits, stop, ticker: Some(ticker) })
    }

    /// Returns when the hubs have been idle for this long on their clock, with all timers fired and their work done.
    pub(super) fn wait_until_idle(&self, idle_time: Duration) -> Result<()> {
        let (sender, ticks) = mpsc::channel();
        self.waits.send(Wait { remaining: idle_time, ticks: sender }).context("the test clock has stopped")?;
        loop {
            if ticks.recv_timeout(BUSY_MAX).context("the hubs do not become idle")? == Progress::Over {
                return Ok(());
            }
        }
    }

    /// Moves the wall clock alone.
    pub(super) fn advance_wall_clock(&self, seconds: i64) -> Result<()> {
        self.shifted.set_to(self.shifted.now()? + seconds)
    }
}

impl Drop for TestClock {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.ticker.take().map(JoinHandle::join);
    }
}

/// Skips the clock one tick ahead whenever all processes are idle, and tells those who wait, until `stop` is set.
fn tick_while_idle(clock: &ShiftedClock, new_waits: &mpsc::Receiver<Wait>, stop: &AtomicBool) -> Result<()> {
    let mut detector = IdleDetector::new()?;
    let mut wait = None::<Wait>;
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(BUSY_PAUSE);
        let Some(processes) = detector.list_descendants_if_idle() else { continue };

        // A wait ends while the hubs are idle, so that the test's next request does not meet a tick.
        wait = wait.or_else(|| new_waits.try_recv().ok());
        if let Some(ended) = wait.take_if(|wait| wait.remaining.is_zero()) {
            let _ = ended.ticks.send(Progress::Over);
            continue;
        }

        let mut tick = TICK;
        if let Some(wait) = &mut wait {
            tick = wait.remaining.saturating_sub(TICK * SHORT_TICKS).clamp(TICK, LONG_TICK);
            wait.remaining = wait.remaining.saturating_sub(tick);
            let _ = wait.ticks.send(Progress::Waiting);
        }

        // The signal interrupts each process's sleep, so that it sees the new time.
        clock.advance_wall_and_monotonic(tick)?;
        for process in processes.into_iter().filter_map(|id| Pid::from_raw(id.cast_signed())) {
            // It may have ended meanwhile.
            let _ = kill_process(process, Signal::URG);
        }
    }
    Ok(())
}
