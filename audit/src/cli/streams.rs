//! Reading small files, and writing to stdout.

use std::io::{BufWriter, Read, Write};
use std::path::Path;

use anyhow::{Context, Result, bail};

/// Reads a file, and fails if it is larger than `bytes_max`.
pub(super) fn read_file_with_size_limit(path: &Path, bytes_max: usize) -> Result<Vec<u8>> {
    let unreadable = || format!("cannot read `{}`", path.display());
    let file = std::fs::File::open(path).with_context(unreadable)?;
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes).with_context(unreadable)?;
    if bytes.len() > bytes_max {
        bail!("`{}` is longer than {bytes_max} bytes", path.display());
    }
    Ok(bytes)
}

pub(super) fn print(text: &str) -> Result<()> {
    write_to_buffered_stdout(|out| out.write_all(text.as_bytes()))
}

pub(super) fn write_to_buffered_stdout(write: impl FnOnce(&mut dyn Write) -> std::io::Result<()>) -> Result<()> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    match write(&mut out).and_then(|()| out.flush()) {
        // A reader such as `head` closed the pipe. Ignore that, so that the exit code still reports the verdict.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => other.context("cannot write to stdout"),
    }
}
