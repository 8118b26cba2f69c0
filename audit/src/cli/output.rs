//! Writes results to stdout and to files.

use std::io::{BufWriter, ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result};

pub(super) fn print(text: &str) -> Result<()> {
    write_to_buffered_stdout(|out| out.write_all(text.as_bytes()))
}

pub(super) fn write_to_buffered_stdout(write: impl FnOnce(&mut dyn Write) -> std::io::Result<()>) -> Result<()> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    match write(&mut out).and_then(|()| out.flush()) {
        // A reader such as `head` closed the pipe. Ignore that, so that the exit code still reports the verdict.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        other => other.context("cannot write to stdout"),
    }
}

pub(super) fn write_output_file(path: &Path, what: &str, content: impl AsRef<[u8]>) -> Result<()> {
    cresset_cli::write_whole_file(path, content.as_ref(), 0o666)
        .with_context(|| format!("cannot write `{}`", path.display()))?;
    eprintln!("Wrote the {what} to {}", std::path::absolute(path).as_deref().unwrap_or(path).display());
    Ok(())
}
