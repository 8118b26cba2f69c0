//! Software tokens, one per hub, officer and CA. The softtoken keeps a database in each directory; SoftHSM (selected by
//! `CRESSET_SOFTTOKEN`) keeps all tokens in one.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use cresset_token::softtoken_configuration;

use crate::process::{Programs, run_expecting_exit_codes};
use crate::topology::pin_file;

/// Environment variables that name the modules' configuration files.
pub(crate) const CONFIGURATION_VARIABLE: &str = "KRYOPTIC_CONF";
const SOFTHSM_VARIABLE: &str = "SOFTHSM2_CONF";

/// The variables that let a command typed by hand find the token in the directory `HUB`.
pub(crate) fn format_token_environment_variables() -> String {
    let variables = environment(&configuration_file(Path::new("HUB")));
    variables.map(|(name, file)| format!("{name}={}", file.display())).join(" ")
}

/// The module's configuration file for the token of a directory.
pub(crate) fn configuration_file(directory: &Path) -> PathBuf {
    directory.join("token.conf")
}

/// Makes the token of a directory, unless keys are in files.
pub(crate) fn configure_and_initialise_token(programs: &Programs, directory: &Path, label: &str) -> Result<()> {
    write_configuration(&configuration_file(directory), &[directory])?;
    let Some(module) = &programs.softtoken else { return Ok(()) };
    let mut command = programs.command("cresset-pki");
    command.args(["token", "init", "--label", label, "--module"]).arg(module);
    // Test networks use the same PIN for the user and the security officer.
    command.arg("--so-pin-file").arg(pin_file(directory)).arg("--pin-file").arg(pin_file(directory));
    run_expecting_exit_codes(set_token_environment(&mut command, &configuration_file(directory)), &[0])
        .with_context(|| format!("cannot make the token `{label}`"))?;
    Ok(())
}

/// Writes a configuration with the tokens of several directories, for a process that needs them all at once.
pub(crate) fn write_configuration(path: &Path, directories: &[&Path]) -> Result<()> {
    let slots =
        (1..).zip(directories).map(|(slot, directory)| (slot, directory.join("token.sqlite"))).collect::<Vec<_>>();
    std::fs::write(path, softtoken_configuration(&slots))
        .with_context(|| format!("cannot write `{}`", path.display()))?;
    let Some(network) = directories.first().and_then(|directory| directory.parent()) else { return Ok(()) };
    let tokens = network.join("softhsm");
    std::fs::create_dir_all(&tokens)?;
    let text = format!("directories.tokendir = {}\nlog.level = ERROR\n", tokens.display());
    std::fs::write(softhsm_file(path), text).context("cannot write the configuration of SoftHSM")
}

/// Lets a command see the tokens of a configuration file, and no others.
pub(crate) fn set_token_environment<'a>(command: &'a mut Command, configuration: &Path) -> &'a mut Command {
    command.envs(environment(configuration))
}

/// The environment variables that select a token configuration.
pub(crate) fn environment(configuration: &Path) -> [(&'static str, PathBuf); 2] {
    [(CONFIGURATION_VARIABLE, configuration.to_owned()), (SOFTHSM_VARIABLE, softhsm_file(configuration))]
}

fn softhsm_file(configuration: &Path) -> PathBuf {
    configuration.with_extension("softhsm")
}
