//! For the hub's helper processes, which must outlast the hub's own orderly stop.

use tokio::signal::unix::{SignalKind, signal};

/// Ignores SIGTERM and SIGINT, which reach all processes of a service at once. Starts no thread.
pub(crate) fn ignore_stop_signals() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    // Tokio never uninstalls a handler, so registering once disables the default action for good.
    signal(SignalKind::terminate()).map(drop)?;
    signal(SignalKind::interrupt()).map(drop)
}
