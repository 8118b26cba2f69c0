//! Progress output for uploads and downloads.

use cresset_api::Output;
use cresset_api::output::format_byte_size;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Prints a note to standard error, except with `--json`, which reserves that stream for the error.
pub(super) fn print_note(output: Output, line: &str) {
    if !output.json {
        eprintln!("{line}");
    }
}

pub(super) fn print_resume_note(output: Output, done: u64, size: u64) {
    if (1..size).contains(&done) {
        print_note(output, &format!("Resuming after {} of {}.", format_byte_size(done), format_byte_size(size)));
    }
}

pub(super) fn new_progress_bar(what: &'static str, done: u64, size: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left");
    let bar = ProgressBar::new(size).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let bar = bar.with_message(what).with_position(done).with_finish(ProgressFinish::AndClear);
    bar.reset_eta();
    bar
}
