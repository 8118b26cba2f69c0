//! Takes the default of `--consortium` from an auditor's working directory, which `cresset-pki init` has prepared.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::Command;
use cresset_protocol::log::bundle::MANIFEST_PATH;

const SETTINGS_FILE: &str = "cresset-pki.toml";
const ID_FILE: &str = "consortium.id";

pub(crate) fn with_defaults(program: Command) -> Command {
    if is_workdir() { add_default_id(program) } else { program }
}

/// The id is the trust anchor, so it must not come from a shared folder or from an unpacked bundle.
fn is_workdir() -> bool {
    let settings = File::open(SETTINGS_FILE).and_then(|file| file.metadata());
    let is_private = settings.is_ok_and(|settings| settings.mode() & 0o077 == 0);
    is_private && Path::new(ID_FILE).is_file() && !Path::new(MANIFEST_PATH).exists()
}

fn add_default_id(command: Command) -> Command {
    // These judge a file from somebody else, who could have sent the whole directory with it.
    if matches!(command.get_name(), "verify" | "evidence") {
        return command;
    }

    command.mut_subcommands(add_default_id).mut_args(|option| match option.get_id().as_str() {
        "consortium" => option.required(false).default_value(ID_FILE),
        _ => option,
    })
}
