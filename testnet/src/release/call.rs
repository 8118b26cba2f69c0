//! The calls that a transcript can hold; `testnet/releases/README.md` lists them.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use super::http::{Session, connect, send_https_request, send_request};
use super::transcript::Facts;
use super::workspace::Workspace;
use super::{facts, files, lake};
use crate::process::{capture_output, run_expecting_exit_codes as run_program};

/// Prefix for calls whose response depends on background work.
pub(super) const EVENTUALLY: &str = "eventually ";
/// How long such a call is repeated.
pub(super) const DEADLINE: Duration = Duration::from_secs(90);
/// More questions than one command of a key holder asks.
const CONFIRMATIONS: usize = 8;

/// Runs one line of a transcript, and returns the facts extracted from its response.
///
/// The line has the form `CALL => PINNED...`. Pinned fields are recorded with their values, others with their
/// types.
pub(super) fn run_transcript_line(workspace: &mut Workspace, line: &str) -> Result<Facts> {
    let line = expand_variables(workspace, line.trim_start_matches(EVENTUALLY));
    let (call, pinned) = line.split_once(" => ").unwrap_or((&line, ""));
    let words: Vec<&str> = call.split_whitespace().collect();
    let pinned: Vec<&str> = pinned.split_whitespace().collect();

    run_call(workspace, call, &words, &pinned)
}

/// Runs one line of a transcript, a script of calls whose recorded answers later releases must still give. `words`
/// is the line `call`, split up. Returns the facts to compare: the types of the response's fields, and the values
/// of the `pinned` ones. Calls that only set something up return no facts.
fn run_call(workspace: &mut Workspace, call: &str, words: &[&str], pinned: &[&str]) -> Result<Facts> {
    let no_facts = |()| Facts::new();
    match words {
        // Controlling the hub and the mock servers around it.
        ["start"] => workspace.start_hub(false).map(no_facts),
        ["start", "signing"] => workspace.start_hub(true).map(no_facts),
        ["start", "raised"] => {
            workspace.start_hub(true)?;
            workspace.raise_wire_version().map(no_facts)
        }
        ["stop"] => workspace.stop_hub().map(no_facts),
        ["configure", file] => {
            workspace.site.append_config(&std::fs::read_to_string(workspace.root.join(file))?).map(no_facts)
        }
        ["postgres", dump] => workspace.move_to_postgres(Some(dump)).map(no_facts),

        // What the hub has written to a data lake, or sent to a mock server.
        ["lake", directory] => lake::collect_facts(&workspace.root.join(directory), pinned),
        ["seen", target] => Ok(facts::from_json(&workspace.mock_servers()?.find_requests(target), pinned)),

        ["misp-publish", file] => workspace.mock_servers()?.publish_at_misp(&workspace.root.join(file)).map(no_facts),

        // Querying the hub's interfaces.
        ["signin", account] => sign_in(workspace, account).map(no_facts),
        ["console", method, path, form @ ..] => call_console(workspace, &format!("{method} {path}"), form, pinned),
        ["help", program] => collect_help_facts(workspace, &[program]),
        ["openapi"] => collect_openapi_facts(workspace),
        ["metrics"] => collect_metrics_facts(workspace),
        ["metrics", file] => Ok(facts::from_metrics(&std::fs::read_to_string(workspace.root.join(file))?)),
        ["route", path] => list_allowed_methods(workspace, path),
        ["control", method, path] => call_control_socket(workspace, &format!("{method} {path}"), pinned),
        ["https", key, method, path, body @ ..] => {
            call_https(workspace, key, &format!("{method} {path}"), body, pinned)
        }

        // Running programs and changing files.
        [program @ ("cresset" | "cresset-pki" | "cresset-audit"), arguments @ ..] => {
            run_command_for_facts(&mut build_json_command(workspace, program, arguments), call, pinned)
        }
        ["in", directory, "cresset-pki", arguments @ ..] => run_command_for_facts(
            &mut build_auto_confirming_pki_command(workspace, directory, arguments)?,
            call,
            pinned,
        ),
        other => files::run_transcript_file_operation(&workspace.root, other).map(no_facts),
    }
}

fn call_console(workspace: &Workspace, request: &str, form: &[&str], pinned: &[&str]) -> Result<Facts> {
    let session = workspace.session.as_ref().context("`signin` must come first")?;
    Ok(session.send_console_request(request, &form.join(" "))?.to_facts(pinned))
}

fn call_control_socket(workspace: &Workspace, request: &str, pinned: &[&str]) -> Result<Facts> {
    let stream = UnixStream::connect(workspace.site.control_socket_path())?;
    Ok(send_request(stream, request, "", "")?.to_facts(pinned))
}

fn collect_openapi_facts(workspace: &Workspace) -> Result<Facts> {
    let printed = run_program(workspace.command("cresset").args(["connector", "openapi"]), &[0])?;
    Ok(facts::from_openapi(&serde_json::from_slice(&printed.stdout)?))
}

fn collect_metrics_facts(workspace: &Workspace) -> Result<Facts> {
    let response = send_request(connect(workspace.site.metrics_port)?, "GET /metrics", "", "")?;
    Ok(facts::from_metrics(&response.body))
}

/// Replaces each `{name}` with the release's variable, and `{https}` with the hub's URL.
fn expand_variables(workspace: &Workspace, line: &str) -> String {
    let mut expanded = line.to_owned();
    for (name, value) in &workspace.frozen.variables {
        expanded = expanded.replace(&format!("{{{name}}}"), value);
    }
    expanded.replace("{https}", &format!("https://127.0.0.1:{}", workspace.site.national_port))
}

/// Opens the session that later `console` calls use.
fn sign_in(workspace: &mut Workspace, account: &str) -> Result<()> {
    let mut command = workspace.command("cresset");
    command.args(["--json", "account", "link", account, "--config"]).arg(workspace.site.config_file());
    let link: Value = serde_json::from_slice(&run_program(&mut command, &[0])?.stdout)?;

    workspace.session = Some(Session::sign_in_with_link(link["url"].as_str().context("no link")?)?);
    Ok(())
}

fn list_allowed_methods(workspace: &Workspace, path: &str) -> Result<Facts> {
    // No route accepts TRACE, so it has no effect and the response lists the allowed methods.
    let response =
        send_request(UnixStream::connect(workspace.site.control_socket_path())?, &format!("TRACE {path}"), "", "")?;
    let allowed = response.header("allow").unwrap_or_default();
    Ok(allowed.split_terminator(',').map(|method| format!("allows {method}")).collect())
}

/// Calls the HTTPS API. A body of `@FILE` is read from that file.
fn call_https(workspace: &Workspace, key: &str, request: &str, body: &[&str], pinned: &[&str]) -> Result<Facts> {
    let body = match body.first().and_then(|word| word.strip_prefix('@')) {
        Some(file) => std::fs::read_to_string(workspace.root.join(file))?,
        None => body.join(" "),
    };

    let response = send_https_request(&workspace.site, workspace.frozen.time, key, request, &body)?;
    if response.status >= 400 {
        eprintln!("{request}: {} {}", response.status, response.body);
    }
    Ok(response.to_facts(pinned))
}

fn build_json_command(workspace: &Workspace, program: &str, arguments: &[&str]) -> Command {
    let mut command = workspace.command(program);
    command.args(arguments).arg("--json");
    if program == "cresset" && !arguments.contains(&"--config") {
        command.arg("--config").arg(workspace.site.config_file());
    }
    command
}

/// A `cresset-pki` command in `directory` that gets "yes" for every question.
fn build_auto_confirming_pki_command(workspace: &Workspace, directory: &str, arguments: &[&str]) -> Result<Command> {
    let (reader, mut writer) = std::io::pipe()?;
    writer.write_all("yes\n".repeat(CONFIRMATIONS).as_bytes())?;
    drop(writer);

    let mut command = workspace.command("cresset-pki");
    command.args(arguments).arg("--json").current_dir(workspace.root.join(directory)).stdin(reader);
    Ok(command)
}

/// Runs a command, and returns its exit code and the fields of its JSON answer.
fn run_command_for_facts(command: &mut Command, call: &str, pinned: &[&str]) -> Result<Facts> {
    let ended = capture_output(command)?;
    if !ended.status.success() {
        // Some calls are expected to fail. Print the error in case this one is not.
        eprint!("{call}: {}\n{}", ended.status, String::from_utf8_lossy(&ended.stderr));
    }

    let mut facts = facts::from_json_text(&ended.stdout, pinned);
    facts.insert(format!("exit {}", ended.status.code().unwrap_or(-1)));
    Ok(facts)
}

/// The facts of a command's help and of all its subcommands.
fn collect_help_facts(workspace: &Workspace, command: &[&str]) -> Result<Facts> {
    let printed = run_program(workspace.command(command[0]).args(&command[1..]).arg("--help"), &[0])?;
    let text = String::from_utf8(printed.stdout)?;
    let mut facts = facts::from_help(&command.join(" "), &text);
    for subcommand in facts::parse_subcommands(&text) {
        facts.extend(collect_help_facts(workspace, &[command, &[subcommand]].concat())?);
    }
    Ok(facts)
}
