//! Sets up the key holders of a new consortium, or of one that an earlier release founded.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::people::{Person, Work};
use crate::founding::change_roster;
use crate::process::Programs;
use crate::topology::{NETWORK, Topology};

/// Passes the founding packet from one key holder to the next, and returns the new consortium's id.
pub(super) fn run_founding_ceremony(
    work: &Work<'_>,
    [first, second, third]: &[Person; 3],
    issuing: &Person,
    root: &Person,
    desk_port: u16,
) -> Result<String> {
    // The first officer writes the plan.
    let roles = [first.role, second.role, third.role];
    let plan = format!("name = \"Ten years\"\nofficers = {roles:?}\ndesk = \"127.0.0.1:{desk_port}@{NETWORK}\"\n");
    fs::write(first.directory.join("plan.toml"), plan)?;
    work.run_pki(first, "init plan.toml --role officer-1 --key-files")?;

    // Each further key holder starts from the packet of the one before.
    for pair in [first, second, third, issuing, root].windows(2) {
        work.init_working_directory(pair[1], &pair[0].packet_path(), "")?;
    }
    work.pass_packet(&[root, first, second, third])?;

    // The others hear the id by telephone.
    let id = fs::read_to_string(third.directory.join("consortium.id"))?.trim().to_owned();
    work.run_pki_with_file(issuing, "continue", &third.packet_path(), &format!("--consortium {id}"))?;
    Ok(id)
}

/// Initialises the current tools in the directory of a key holder of an old release.
pub(super) fn migrate_old_key_holder_directory(
    work: &Work<'_>,
    role: &'static str,
    directory: PathBuf,
    id: &str,
    roster: &Path,
) -> Result<Person> {
    let person = Person::new(role, directory)?;
    fs::copy(person.directory.join("keyholder.toml"), person.directory.join("holder.toml"))?;
    let options = format!("../ceremony/root.pem ../ceremony/issuing.pem --role {role} --consortium {id}");
    work.run_pki_with_file(&person, "init", roster, &options)?;
    Ok(person)
}

/// Signs a roster that names wire version 3, the issuing service, a carrier and the current ports of the first `count` hubs.
pub(super) fn issue_roster_for_unpacked_release(
    programs: &Programs,
    topology: &Topology,
    id: &str,
    version: u64,
    desk_port: u16,
    count: usize,
) -> Result<PathBuf> {
    let mut options = vec![format!("--desk=127.0.0.1:{desk_port}@{NETWORK}"), "--roles=EE=carrier".to_owned()];
    options.push("--wire-version=3".to_owned());
    for site in &topology.hubs[..count] {
        options.push(format!("--endpoints={}=127.0.0.1:{}@{NETWORK}", site.country, site.port));
    }

    // This uses the commands of the old release: `roster next`, `sign` and `assemble`.
    change_roster(programs, topology, id, version, &Vec::from_iter(options.iter().map(String::as_str)))
}
