//! The consortium's shared policy bundle, built from Cedar files. The roster lists its digest.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_policy::bundle::BUNDLE_BYTES_MAX;
use cresset_policy::{Engine, Layer, PolicyBundle, PolicySourceText};
use cresset_protocol::ids::PolicyDigest;
use serde_json::json;

use crate::error::{PkiError, Result};
use crate::files;
use crate::report::{CommandReport, InspectResult};

/// The `--policy` value that removes the policy bundle.
const NONE: &str = "none";

#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// Build a bundle for `roster next --policy`.
    Bundle(BundleArguments),
}

#[derive(Args)]
pub(crate) struct BundleArguments {
    /// A directory with *.cedar files, or one such file.
    policies: PathBuf,
    /// Display name of the bundle.
    #[arg(long, default_value = "agreement")]
    name: String,
    /// Version of the bundle; increase it with each change.
    #[arg(long)]
    version: u64,
    /// Where to write the bundle.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

pub(crate) fn create_policy_bundle(command: &PolicyCommand) -> Result<CommandReport> {
    let PolicyCommand::Bundle(arguments) = command;
    let source = PolicySourceText::read(&arguments.policies)?;
    let bundle = source.bundle(&arguments.name, arguments.version, Layer::Consortium);
    // A bundle that fails to load would stop releases at every hub.
    Engine::with_bundles(&[PolicyBundle::baseline(), bundle.clone()])?;
    files::write(&arguments.out, &bundle.to_bytes())?;
    let digest = bundle.digest().to_string();
    let lines = vec![
        format!("Policy bundle {} version {}", bundle.name, bundle.version),
        format!("  digest {digest}"),
        format!("  written to {}; `roster next --policy` takes this file", arguments.out.display()),
    ];
    let json = json!({ "name": bundle.name, "version": bundle.version, "digest": digest, "file": arguments.out });
    Ok(CommandReport::new(lines, json))
}

/// Resolves `--policy` to a digest. Requires the bundle file, because a bare digest could not be validated.
pub(crate) fn resolve_policy_option(text: &str) -> Result<Option<PolicyDigest>> {
    if text == NONE {
        return Ok(None);
    }
    let bundle = PolicyBundle::from_bytes(&files::read(Path::new(text), BUNDLE_BYTES_MAX)?)?;
    if bundle.layer != Layer::Consortium {
        return Err(PkiError::bad_value("policy bundle of a consortium", text));
    }
    // Validate again: the file may come from somebody else, or from another version of this program.
    Engine::with_bundles(&[PolicyBundle::baseline(), bundle.clone()])?;
    Ok(Some(bundle.digest()))
}

/// Copies the bundle that `--policy` names into the exchange folder, so that it travels in the packet with its proposal.
pub(crate) fn copy_bundle_to_exchange_folder(text: &str, exchange: &Path) -> Result<()> {
    if text == NONE || !Path::new(text).is_file() {
        return Ok(());
    }
    let bytes = files::read(Path::new(text), BUNDLE_BYTES_MAX)?;
    let digest = PolicyBundle::from_bytes(&bytes)?.digest().to_string();
    files::write_if_changed(&exchange.join(format!("{digest:.16}.bundle")), &bytes)
}

pub(crate) fn inspect(bytes: &[u8]) -> InspectResult {
    let Ok(bundle) = PolicyBundle::from_bytes(bytes) else { return Ok(None) };
    let mut lines = vec![
        format!(
            "Policy bundle {} version {}, {} layer",
            escape_hidden_characters(&bundle.name),
            bundle.version,
            bundle.layer.name()
        ),
        format!("  digest {}", bundle.digest()),
    ];
    lines.extend(bundle.policies.lines().map(|line| format!("  | {}", escape_hidden_characters(line))));
    Ok(Some(("policy bundle", lines)))
}

/// Escapes control and bidi characters, so that untrusted text cannot control the terminal or hide content from officers.
pub(crate) fn escape_hidden_characters(line: &str) -> String {
    let is_hidden = |c: char| {
        c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let show = |c: char| if is_hidden(c) { c.escape_unicode().to_string() } else { c.to_string() };
    line.replace('\t', "    ").chars().map(show).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roster_names_the_consortiums_bundle_or_none() {
        let directory = tempfile::tempdir().unwrap();
        let bundle = |layer| PolicyBundle::overlay("agreement", 1, layer, "");
        let file = |name: &str, bytes: &[u8]| {
            let path = directory.path().join(name);
            std::fs::write(&path, bytes).unwrap();
            path.display().to_string()
        };
        let agreed = bundle(Layer::Consortium);
        let digest = agreed.digest();
        assert_eq!(resolve_policy_option("none").unwrap(), None);
        assert!(resolve_policy_option(&digest.to_string()).is_err(), "nobody knows what it puts in force");
        assert_eq!(resolve_policy_option(&file("agreed", &agreed.to_bytes())).unwrap(), Some(digest));
        let broken = PolicyBundle { policies: "permit (principal, action, resource);".into(), ..agreed };
        assert!(resolve_policy_option(&file("broken", &broken.to_bytes())).is_err());
        let national = file("national", &bundle(Layer::National).to_bytes());
        assert!(matches!(resolve_policy_option(&national), Err(PkiError::BadValue { .. })));
        assert!(resolve_policy_option(&file("text", b"forbid (principal, action, resource);")).is_err());
        assert!(resolve_policy_option("nowhere").is_err());
    }

    #[test]
    fn hidden_characters_are_shown() {
        assert_eq!(escape_hidden_characters("\tpermit \u{202e}\u{1b}[2K"), "    permit \\u{202e}\\u{1b}[2K");
    }
}
