//! Loopback ports for servers that bind later, or that stop and start again.
//!
//! Binding port 0 and closing the socket is not enough for them: the kernel can give the same port to the next caller, or to an
//! outgoing connection. These ports lie below Linux's ephemeral range, and all processes take them in turn from one counter. So a
//! port stays with its owner, bound or not, until the counter has gone round.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};

/// The ports that are handed out.
pub const RANGE: Range<u16> = 20_000..32_768;

/// Holds the last port that was handed out. `TMPDIR` is ignored, because ports belong to the whole machine.
const COUNTER: &str = "/tmp/cresset-test-ports";

/// A port that is free and that no other caller has.
///
/// # Errors
/// If the counter cannot be used, or every port of [`RANGE`] is bound.
pub fn reserve_free_port() -> io::Result<u16> {
    take_next_free_port()
        .map_err(|error| io::Error::new(error.kind(), format!("cannot take a port from `{COUNTER}`: {error}")))
}

/// Several ports, each as from [`reserve_free_port`].
///
/// # Errors
/// As [`reserve_free_port`].
pub fn reserve_free_ports<const N: usize>() -> io::Result<[u16; N]> {
    let mut ports = [0; N];
    for port in &mut ports {
        *port = reserve_free_port()?;
    }
    Ok(ports)
}

fn take_next_free_port() -> io::Result<u16> {
    let counter = open_counter()?;
    counter.lock()?;
    // A new counter is empty, and reads as 0.
    let mut last = [0; 2];
    counter.read_at(&mut last, 0)?;
    let next = u16::from_be_bytes(last).saturating_add(1).clamp(RANGE.start, RANGE.end);
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let port = (next..RANGE.end).chain(RANGE.start..next).find(is_free).ok_or(ErrorKind::AddrInUse)?;
    counter.write_all_at(&port.to_be_bytes(), 0)?;
    Ok(port)
}

/// Opens without `O_CREAT`, which Linux can refuse for another user's file in `/tmp`.
fn open_counter() -> io::Result<File> {
    match fs::symlink_metadata(COUNTER) {
        Ok(found) if found.is_file() => {}
        Ok(_) => return Err(io::Error::other("it is not a regular file")),
        Err(_) => create_counter()?,
    }
    File::options().read(true).write(true).open(COUNTER)
}

/// The file gets its name only once every user may write to it.
fn create_counter() -> io::Result<()> {
    let draft = format!("{COUNTER}.{}.{:?}", std::process::id(), std::thread::current().id());
    File::create_new(&draft)?.set_permissions(Permissions::from_mode(0o666))?;
    let linked = fs::hard_link(&draft, COUNTER);
    fs::remove_file(&draft)?;
    linked.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}
