//! The service user. Files that root creates in its data directory would be unreadable for the service.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

const NAME: &str = "cresset";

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_is_the_service_user() {
        let other = "cresset-operator:x:1000:1000::/home/operator:/bin/sh\n";
        assert_eq!(ServiceUser::from_passwd(other), None);
        let both = format!("{other}cresset:x:996:995::/var/lib/cresset:/usr/sbin/nologin\n");
        assert_eq!(ServiceUser::from_passwd(&both), Some(ServiceUser { uid: 996, gid: 995 }));
    }
}
