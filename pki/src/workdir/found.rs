//! `cresset-pki found`: the whole founding on one machine that has every token, with a working directory for each key holder.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_protocol::ids::ConsortiumId;
use cresset_token::{KeyStoreError, Pin, PinSource};

use super::init::{self, KeyStoreArguments};
use super::state::MergedInput;
use super::{HOLDER_FILE, Workdir};
use crate::ceremony::{self, FoundingParts, ISSUING, ROOT};
use crate::error::{PacketError, PkiError, Result};
use crate::files;
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::token::NewToken;

/// Holds the public files. A role cannot have this name, because it has a dot.
const PUBLIC_DIRECTORY: &str = "public.files";

#[derive(Args)]
pub(crate) struct FoundArguments {
    /// Plan with the consortium's name, officers, quorum and issuing service.
    plan: PathBuf,
    #[command(flatten)]
    keys: KeyStoreArguments,
    /// Where to write one directory for each key holder. Name it again to resume an interrupted founding. Each holder's
    /// --pin-file and --so-pin-file are read from that directory.
    #[arg(long, short, value_name = "DIRECTORY")]
    out: PathBuf,
}

pub(crate) fn found_consortium(arguments: &FoundArguments) -> Result<CommandReport> {
    // A working directory is always the current one, so this visits each, and needs paths that hold in all.
    let out = files::make_absolute(&arguments.out)?;
    let keys = &arguments.keys;
    let public = out.join(PUBLIC_DIRECTORY);
    let roles = ceremony::begin_or_resume(&arguments.plan, &public)?;
    check_pins_differ(&out, &roles, &keys.new)?;

    // Some modules cannot initialise a token while another is in use, so nobody logs in yet.
    let prepare = |role: &str| prepare_holder(&out, role, keys);
    let officers = roles.iter().map(|role| prepare(role)).collect::<Result<Vec<_>>>()?;
    let issuing = prepare(ISSUING)?;
    let root = prepare(ROOT)?;

    let (consortium, report) = ceremony::run_in_one_room(&public, &officers, &issuing, &root)?;
    for holder in officers.iter().chain([&issuing, &root]) {
        hand_out_founding(holder, &public, &consortium)?;
    }

    let out = files::quote_path(&arguments.out);
    Ok(report.with_line(format!("Give each key holder their token and their directory from {out}, and keep no copy.")))
}

/// Whoever knows the PIN of another holder's token, or the SO PIN that resets it, can sign as both.
fn check_pins_differ(out: &Path, officers: &[String], token: &NewToken) -> Result<()> {
    let mut known: Vec<(&str, Pin)> = Vec::new();
    for role in officers.iter().map(String::as_str).chain([ISSUING, ROOT]) {
        for file in token.pin_file.iter().chain(&token.so_pin_file) {
            let pin = PinSource::file(out.join(role).join(file)).read(role).map_err(KeyStoreError::from)?;
            if let Some((other, _)) = known.iter().find(|(other, theirs)| *other != role && theirs.is_same_as(&pin)) {
                return Err(PkiError::SharedPin((*other).to_owned(), role.to_owned()));
            }
            known.push((role, pin));
        }
    }
    Ok(())
}

fn prepare_holder(out: &Path, role: &str, keys: &KeyStoreArguments) -> Result<Keyholder> {
    let directory = out.join(role);
    let workdir = Workdir { role: role.to_owned(), exchange: init::EXCHANGE.into(), ..Workdir::default() };
    files::create_directory(&directory.join(&workdir.exchange))?;
    enter(&directory)?;

    eprintln!("The token of `{role}`");
    let config = init::build_holder_config(keys, &workdir)?;
    let pin = init::prepare_token_and_write_settings(keys, &workdir, config.as_deref(), &mut Vec::new())?;
    Ok(Keyholder::open(&directory.join(HOLDER_FILE))?.with_pin(pin))
}

/// Leaves the holder's directory as if the founding had gone round by packet.
fn hand_out_founding(holder: &Keyholder, public: &Path, consortium: &ConsortiumId) -> Result<()> {
    enter(&holder.directory)?;
    let workdir = Workdir::find_or_fail()?;
    super::save_consortium_id_if_absent(consortium)?;

    FoundingParts::read(public)?.store(&workdir.exchange)?;
    ceremony::finish_if_complete(&workdir.exchange, consortium)?;
    let input = MergedInput::load(&workdir)?;
    input.state.ok_or(PacketError::NoRoster)?.save(&workdir)?;
    workdir.ensure_pass(holder)
}

fn enter(directory: &Path) -> Result<()> {
    std::env::set_current_dir(directory).map_err(files::read_error(directory))
}
