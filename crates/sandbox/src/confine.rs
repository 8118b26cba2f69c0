//! The side of the confined process, which gives up all that a parser does not need.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixDatagram;

use landlock::{ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, RulesetError, Scope};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, Signal, getrlimit, nice, set_dumpable_behavior,
    set_parent_process_death_signal, setrlimit,
};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};

use crate::message::{JobHeader, Protections};

/// The process still gets a tenth of a busy core.
const NICE: i32 = 10;
/// The newest Landlock features that are asked for. An older kernel applies those that it has.
const LANDLOCK_ABI: ABI = ABI::V6;

/// What the allocator and Rust's runtime need, whatever the arguments.
const ALLOWED_CALLS: [libc::c_long; 17] = [
    libc::SYS_getpid,
    libc::SYS_gettid,
    libc::SYS_brk,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_madvise,
    libc::SYS_futex,
    libc::SYS_sched_yield,
    libc::SYS_getcpu,
    libc::SYS_getrandom,
    libc::SYS_clock_gettime,
    libc::SYS_sigaltstack,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_exit,
    libc::SYS_exit_group,
];

/// Sets the limits on time and memory, and makes the process yield to the hub.
fn limit_resources(processor_seconds: u64, memory_bytes: u64) -> io::Result<()> {
    lower_limit(Resource::Cpu, processor_seconds)?;
    lower_limit(Resource::Data, memory_bytes)?;

    // If the machine runs out of memory first, the kernel should end this process and not the hub. A job works without either.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let _ = nice(NICE);

    // The caller's thread waits for the job, so it ends earlier only with its process.
    set_parent_process_death_signal(Some(Signal::KILL))?;

    // A process that is ended at a limit must not leave the document in a core dump.
    lower_limit(Resource::Core, 0)?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Keeps a lower limit that the operator has set.
fn lower_limit(resource: Resource, limit: u64) -> io::Result<()> {
    let limit = Some(getrlimit(resource).current.map_or(limit, |current| current.min(limit)));
    Ok(setrlimit(resource, Rlimit { current: limit, maximum: limit })?)
}

/// Applies each protection that the kernel offers. One counts only if it then refuses what it should.
fn confine_process() -> Protections {
    let has_landlock = apply_landlock().is_ok() && is_refused(File::open("/"));
    let has_seccomp = apply_seccomp().is_ok() && is_refused(UnixDatagram::unbound());
    Protections { has_landlock, has_seccomp }
}

fn is_refused<T>(attempt: io::Result<T>) -> bool {
    attempt.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// A rule set without rules allows nothing.
fn apply_landlock() -> Result<(), RulesetError> {
    Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
        .handle_access(AccessNet::from_all(LANDLOCK_ABI))?
        .scope(Scope::from_all(LANDLOCK_ABI))?
        .create()?
        .restrict_self()
        .map(drop)
}

fn apply_seccomp() -> Result<(), Box<dyn Error>> {
    let mut rules = BTreeMap::from_iter(ALLOWED_CALLS.map(|call| (call, Vec::new())));

    // Even a descriptor that was inherited by mistake can be neither read, written nor mapped.
    rules.insert(libc::SYS_read, require_argument(0, SeccompCmpOp::Eq, libc::STDIN_FILENO)?);
    rules.insert(libc::SYS_write, require_argument(0, SeccompCmpOp::Eq, libc::STDOUT_FILENO)?);
    let anonymous_flag = SeccompCmpOp::MaskedEq(u64::try_from(libc::MAP_ANONYMOUS)?);
    rules.insert(libc::SYS_mmap, require_argument(3, anonymous_flag, libc::MAP_ANONYMOUS)?);

    // The runtime aborts with a signal to itself when memory runs out.
    rules.insert(libc::SYS_tgkill, require_argument(0, SeccompCmpOp::Eq, i32::try_from(std::process::id())?)?);

    let refusal = SeccompAction::Errno(u32::try_from(libc::EPERM)?);
    let filter = SeccompFilter::new(rules, refusal, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter_all_threads(&BpfProgram::try_from(filter)?)?)
}

/// The rules for a system call that is allowed only with a certain argument.
fn require_argument(position: u8, comparison: SeccompCmpOp, value: i32) -> Result<Vec<SeccompRule>, Box<dyn Error>> {
    let condition = SeccompCondition::new(position, SeccompCmpArgLen::Dword, comparison, u64::try_from(value)?)?;
    Ok(vec![SeccompRule::new(vec![condition])?])
}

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
