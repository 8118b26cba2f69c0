//! The caller's side: starts the process, and treats all that comes back as untrusted.

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use thiserror::Error;

use crate::message::{JobHeader, Limits, Protections};

/// The process runs at a low priority, so it may take this many times its processor time before it counts as stuck.
const ELAPSED_TIME_FACTOR: u64 = 12;
/// Landlock confines only the calling thread, so jemalloc must start none. Memory that it retained would count against the limit.
const ALLOCATOR_OPTIONS: &str = "background_thread:false,retain:false";

/// One piece of work.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// What to do with the file.
    pub request: &'a [u8],
    /// The untrusted bytes.
    pub file: &'a [u8],
    /// What the job may use.
    pub limits: Limits,
}

/// The result of a job.
pub struct SandboxOutput {
    /// What the handler returned.
    pub response: Vec<u8>,
    /// How the process was confined.
    pub protections: Protections,
}

/// Why a job has no result.
#[derive(Debug, Error)]
pub enum SandboxError {
    /// The process failed before it saw the file, so the file is not at fault.
    #[error("the process cannot be started: {0}")]
    Start(io::Error),
    /// It exceeded a limit, or crashed.
    #[error("the process gave no result: {0}")]
    Job(io::Error),
}

/// Runs a job in a new process, and blocks until that has ended. `command` must call [`serve`](crate::serve).
///
/// # Errors
/// See [`SandboxError`].
pub fn run(command: Command, job: Job<'_>) -> Result<SandboxOutput, SandboxError> {
    let mut process = SandboxProcess::start(command, &job.limits).map_err(SandboxError::Start)?;
    let protections = process.await_confinement(&job).map_err(SandboxError::Start)?;
    let response = process.exchange(&job).map_err(SandboxError::Job)?;
    Ok(SandboxOutput { response, protections })
}

struct SandboxProcess {
    child: Child,
    /// Its standard input and output. Unlike a pipe, a socket has timeouts.
    socket: UnixStream,
    deadline: Instant,
}

impl SandboxProcess {
    fn start(mut command: Command, limits: &Limits) -> io::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        let time = Duration::from_secs(limits.processor_seconds.saturating_mul(ELAPSED_TIME_FACTOR));
        socket.set_write_timeout(Some(time))?;

        // The environment may name the PIN's file, and a panic message may quote the document.
        command.env_clear().env("MALLOC_CONF", ALLOCATOR_OPTIONS).stderr(Stdio::null());
        command.envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));

        let child = command.stdin(OwnedFd::from(other_end.try_clone()?)).stdout(OwnedFd::from(other_end)).spawn()?;
        Ok(Self { child, socket, deadline: Instant::now() + time })
    }

    fn await_confinement(&mut self, job: &Job<'_>) -> io::Result<Protections> {
        let header = JobHeader {
            processor_seconds: job.limits.processor_seconds,
            memory_bytes: job.limits.memory_bytes,
            request_bytes: job.request.len() as u64,
            file_bytes: job.file.len() as u64,
        };
        header.write_to(&mut self.socket)?;

        let mut byte = [0];
        self.read_exact(&mut byte)?;
        Ok(Protections::from_byte(u8::from_be_bytes(byte)))
    }

    fn exchange(&mut self, job: &Job<'_>) -> io::Result<Vec<u8>> {
        self.socket.write_all(job.request)?;
        self.socket.write_all(job.file)?;

        let limit = job.limits.response_bytes;
        let mut response = Vec::new();
        self.take(limit.saturating_add(1)).read_to_end(&mut response)?;
        if response.len() as u64 > limit {
            return Err(io::Error::other(format!("its response has more than {limit} bytes")));
        }

        // Without seccomp, the process could close its socket and stay.
        loop {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(response),
                Some(status) => return Err(io::Error::other(status.to_string())),
                None => std::thread::sleep(self.time_left()?.min(Duration::from_millis(1))),
            }
        }
    }

    fn time_left(&self) -> io::Result<Duration> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

/// Reads the process's output until the deadline.
impl Read for SandboxProcess {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(Some(self.time_left()?))?;
        self.socket.read(buffer)
    }
}

impl Drop for SandboxProcess {
    fn drop(&mut self) {
        // Both fail only if the process is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
