//! Integration with the host: systemd notifications, the service user, and the stop signals of helper processes.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

use tokio::signal::unix::{SignalKind, signal};

/// Sends `state`, such as `READY=1`. Does nothing outside systemd.
pub(crate) fn notify_systemd(state: &str) {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&socket, state)
    {
        tracing::warn!(%error, state, "cannot notify systemd");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

const NAME: &str = "cresset";

/// Files that root creates in the data directory would be unreadable for this user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServiceUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl ServiceUser {
    /// The service user, if this process is root and `data_dir` belongs to that user.
    pub(crate) fn find_owner_if_root(data_dir: &Path) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        let user = Self::from_passwd(&std::fs::read_to_string("/etc/passwd").ok()?)?;
        (user.uid != 0 && data_dir.metadata().ok()?.uid() == user.uid).then_some(user)
    }

    fn from_passwd(passwd: &str) -> Option<Self> {
        let entry = passwd.lines().find_map(|line| line.strip_prefix(NAME)?.strip_prefix(':'))?;
        let mut ids = entry.split(':').skip(1).map(str::parse);
        Some(Self { uid: ids.next()?.ok()?, gid: ids.next()?.ok()? })
    }
}

/// Ignores SIGTERM and SIGINT, which reach all processes of a service at once. Starts no thread.
pub(crate) fn ignore_stop_signals() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    // Tokio never uninstalls a handler, so registering once disables the default action for good.
    signal(SignalKind::terminate()).map(drop)?;
    signal(SignalKind::interrupt()).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_and_abstract_sockets_get_the_state() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify").display().to_string();
        let addresses = [SocketAddr::from_pathname(&path), SocketAddr::from_abstract_name(&path)];
        for (address, name) in addresses.into_iter().zip([path.clone(), format!("@{path}")]) {
            let systemd = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
            send(name.as_ref(), "READY=1").unwrap();
            let mut message = [0; 16];
            let length = systemd.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1");
        }
    }

    #[test]
    fn only_the_exact_name_is_the_service_user() {
        let other = "cresset-operator:x:1000:1000::/home/operator:/bin/sh\n";
        assert_eq!(ServiceUser::from_passwd(other), None);
        let both = format!("{other}cresset:x:996:995::/var/lib/cresset:/usr/sbin/nologin\n");
        assert_eq!(ServiceUser::from_passwd(&both), Some(ServiceUser { uid: 996, gid: 995 }));
    }
}
