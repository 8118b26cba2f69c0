//! The side of the confined process.

use std::io::{self, Read, Write};

use crate::confine::{confine_process, limit_resources};
use crate::message::JobHeader;

/// Confines this process for good, reads one job from standard input, and writes the result of `handle` to standard output.
/// `handle` gets the request and the file. Call this first in `main`, before any thread starts.
///
/// # Errors
/// Fails if a limit cannot be set, or if the caller has gone.
pub fn serve(handle: impl FnOnce(&[u8], &[u8]) -> Vec<u8>) -> io::Result<()> {
    let mut input = io::stdin().lock();
    let mut output = io::stdout().lock();

    let header = JobHeader::read_from(&mut input)?;
    limit_resources(header.processor_seconds, header.memory_bytes)?;
    output.write_all(&[confine_process().to_byte()])?;
    output.flush()?;

    let request = read_bytes(&mut input, header.request_bytes)?;
    let file = read_bytes(&mut input, header.file_bytes)?;
    output.write_all(&handle(&request, &file))?;
    output.flush()
}

fn read_bytes(input: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
