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
const BUSY_PAUSE: Duration = Duration::from_millis(2);
/// Real time after which hubs that are never idle count as stuck.
const BUSY_MAX: Duration = Duration::from_secs(300);
/// The clock starts in the past, so that the test's HTTPS clients, which have the real time, accept the hubs' certificates.
const START_DAY: i64 = -60;

pub(super) struct TestClock {
    pub(super) shifted: ShiftedClock,
    listeners: mpsc::Sender<mpsc::Sender<()>>,
    stop: Arc<AtomicBool>,
    ticker: Option<JoinHandle<()>>,
}

impl TestClock {
    pub(super) fn start(directory: &Path) -> Result<Self> {
        let shifted = ShiftedClock::create_skippable(directory)?;
        shifted.set_offset_days(START_DAY)?;

        let (listeners, new_listeners) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let ticker = std::thread::spawn({
            let shifted = shifted.clone();
            let stop = stop.clone();
            move || {
                if let Err(error) = tick_while_idle(&shifted, &new_listeners, &stop) {
                    eprintln!("error: the test clock has stopped: {error:#}");
                }
            }
        });
        Ok(Self { shifted, listeners, stop, ticker: Some(ticker) })
    }

    /// Returns when the hubs have been idle for this long on their clock, with all timers fired and their work done.
    pub(super) fn wait_until_idle(&self, idle_time: Duration) -> Result<()> {
        let (listener, ticks) = mpsc::channel();
        self.listeners.send(listener).context("the test clock has stopped")?;
        for _ in 0..=idle_time.as_millis() / TICK.as_millis() {
            ticks.recv_timeout(BUSY_MAX).context("the hubs do not become idle")?;
        }
        Ok(())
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

/// Skips the clock one tick ahead whenever all processes are idle, and tells the listeners, until `stop` is set.
fn tick_while_idle(
    clock: &ShiftedClock,
    new_listeners: &mpsc::Receiver<mpsc::Sender<()>>,
    stop: &AtomicBool,
) -> Result<()> {
    let mut detector = IdleDetector::new()?;
    let mut listeners = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(BUSY_PAUSE);
        let Some(processes) = detector.list_descendants_if_idle() else { continue };

        // The signal interrupts each process's sleep, so that it sees the new time.
        clock.advance_wall_and_monotonic(TICK)?;
        for process in processes.into_iter().filter_map(|id| Pid::from_raw(id.cast_signed())) {
            // It may have ended meanwhile.
            let _ = kill_process(process, Signal::URG);
        }

        listeners.extend(new_listeners.try_iter());
        listeners.retain(|listener| listener.send(()).is_ok());
    }
    Ok(())
}
