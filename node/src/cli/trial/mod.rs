//! `cresset trial`: publishes a user's events among stand-in hubs on this machine, and reports what became of them.
//!
//! It decides nothing itself. A lone hub could not either, because it releases nothing before it has met other hubs.

mod arguments;
mod error;
mod findings;
mod stand_ins;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use askama::Template;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{CommandError, ExitCode, Output};
use cresset_control::console::{ISSUE_LINK, LinkRequest};
use cresset_control::documents::ValidatedFiles;
use cresset_control::publish::commands::publish_unattended;
use cresset_misp::connector::PullPageQuery;
use cresset_misp::control::PULL_PAGE;
use cresset_policy::PolicySourceText;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::arguments::TrialArguments;
pub(crate) use self::error::TrialError;
use self::findings::{Findings, Totals};
use self::stand_ins::{StandIns, Startup};
use crate::config::Config;

/// The connector's name, as in the manual. A policy names it as the source `misp:national`.
const CONNECTOR: &str = "national";
/// One of the accounts that the trial's hub has.
const ACCOUNT: &str = "duty-officer";

#[derive(Serialize)]
struct TrialResult {
    totals: Totals,
    report: PathBuf,
    /// The sign-in link, unless the hubs end now.
    console: Option<String>,
    config: Option<PathBuf>,
}

pub(super) fn run_trial(arguments: &TrialArguments, output: Output) -> Result<ExitCode, TrialError> {
    // Mistakes in the arguments show before any hub starts.
    arguments.policy.as_deref().map(PolicySourceText::read).transpose().map_err(CommandError::from)?;
    check_recipients_are_partners(arguments)?;
    let source = Source::open(arguments)?;
    fs::create_dir_all(&arguments.out).map_err(|error| CommandError::file_error(&arguments.out, error))?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        // Dropped before the runtime, which waits for the work: that fails as soon as the hubs are gone.
        let (_hubs, startup) = StandIns::start(&arguments.country, &arguments.partners, &source.to_config())?;

        let for_work = arguments.clone();
        let work = cresset_tasks::spawn_blocking(move || publish_and_report(&for_work, startup, source));
        let result = tokio::select! {
            result = work => result.map_err(std::io::Error::from)??,
            _ = interrupt.recv() => {
                eprintln!("\nDeleting the trial's hubs.");
                return Err(TrialError::Interrupted);
            }
        };

        output.print(&result, format_result);
        if !arguments.once {
            interrupt.recv().await;
        }
        Ok(ExitCode::Ok)
    })
}

/// Checks the country codes of `--to`. The hub knows the other ways to name recipients.
fn check_recipients_are_partners(arguments: &TrialArguments) -> Result<(), TrialError> {
    let is_partner = |code: &str| arguments.partners.iter().any(|partner| partner.eq_ignore_ascii_case(code));
    match arguments.to.iter().flat_map(|to| to.split(',')).find(|name| name.len() == 2 && !is_partner(name)) {
        Some(code) => Err(TrialError::NoPartner(code.to_owned())),
        None => Ok(()),
    }
}

enum Source {
    Files(Box<ValidatedFiles>),
    /// With its section of the configuration.
    Misp(String),
}

impl Source {
    fn open(arguments: &TrialArguments) -> Result<Self, TrialError> {
        let Some(url) = &arguments.misp else {
            let files = ValidatedFiles::read_and_validate(&arguments.folder, &arguments.options)?;
            return Ok(Self::Files(Box::new(files)));
        };

        // A connector calls a private address only if it is listed, and most MISP servers have one.
        let addresses = url.socket_addrs(|| None).map_err(TrialError::MispAddress)?;
        let networks = Vec::from_iter(addresses.iter().map(|address| address.ip().to_string()));
        let to = Vec::from_iter(arguments.to.iter().flat_map(|to| to.split(',')));
        let url = url.as_str();
        let mut section = toml::toml! { name = CONNECTOR url = url networks = networks to = to push = false };

        for (key, path) in [("key_file", &arguments.key_file), ("ca", &arguments.ca)] {
            let Some(path) = path else { continue };
            let path = fs::canonicalize(path).map_err(|error| CommandError::file_error(path, error))?;
            section.insert(key.to_owned(), path.display().to_string().into());
        }
        Ok(Self::Misp(format!("[[misp]]\n{section}")))
    }

    /// The connector runs only on the trial's command.
    fn to_config(&self) -> String {
        match self {
            Self::Files(_) => String::new(),
            Self::Misp(section) => format!("{section}every = \"0s\""),
        }
    }
}

fn publish_and_report(arguments: &TrialArguments, startup: Startup, source: Source) -> Result<TrialResult, TrialError> {
    let progress = start_progress_bar();
    let config = startup.wait_for_config()?;
    let client = ControlClient::new(&Config::load(&config)?.api.socket);
    if let Some(policy) = &arguments.policy {
        progress.suspend(|| adopt_policy(&config, policy))?;
    }

    let mut findings = Findings::new(arguments);
    progress.set_style(progress_style("{spinner} Deciding {wide_bar} {pos}/{len} objects, {elapsed}"));
    match source {
        Source::Files(files) => {
            progress.set_length(files.count_objects() as u64);
            publish_unattended(&client, *files, arguments.to.clone(), |published| {
                match published {
                    Ok((title, object)) => findings.add_object(&title, &object),
                    Err(error) => findings.add_refused_file(error),
                }
                progress.inc(1);
            })?;
        }
        Source::Misp(section) => {
            pull_from_misp(&client, &mut findings, &progress).map_err(TrialError::Misp)?;
            findings.misp_section = Some(section);
        }
    }
    findings.ask_for_remedies(&client)?;

    // It has the titles of restricted events.
    let report = arguments.out.join("report.html");
    let written = cresset_cli::write_whole_file(&report, findings.render()?.as_bytes(), 0o600);
    written.map_err(|error| CommandError::file_error(&report, error))?;

    let mut result = TrialResult { totals: findings.totals, report, console: None, config: None };
    if !arguments.once {
        result.console = Some(client.call(ISSUE_LINK, &LinkRequest { account: Some(ACCOUNT.to_owned()) })?.url);
        result.config = Some(config);
    }
    Ok(result)
}

/// Runs the command itself, which prints warnings and mistakes with their lines.
fn adopt_policy(config: &Path, policy: &Path) -> Result<(), TrialError> {
    let mut adopt = Command::new(env::current_exe()?);
    adopt.arg("--config").arg(config).args(["policy", "adopt", "--reason", "trial", "--"]).arg(policy);
    if adopt.stdout(Stdio::null()).status()?.success() { Ok(()) } else { Err(TrialError::Policy) }
}

fn pull_from_misp(client: &ControlClient, findings: &mut Findings, progress: &ProgressBar) -> Result<(), ClientError> {
    let mut query = PullPageQuery { after: None };
    loop {
        let page = client.call(PULL_PAGE.at(CONNECTOR), &query)?;
        page.events.iter().for_each(|event| findings.add_object(&event.title, &event.object));
        if page.remaining == 0 {
            return Ok(());
        }

        progress.inc(page.events.len() as u64);
        progress.set_length(progress.position() + page.remaining as u64);
        query.after = page.events.last().map(|event| event.object.uuid.clone());
    }
}

fn start_progress_bar() -> ProgressBar {
    let style = progress_style("{spinner} Starting your hub and its stand-in partners, {elapsed}");
    let bar = ProgressBar::new(0).with_style(style).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

fn progress_style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}

fn format_result(result: &TrialResult) -> String {
    let text = format!("{}\nWhy: {}\n", result.totals, result.report.display());
    let (Some(link), Some(config)) = (&result.console, &result.config) else { return text };
    format!(
        "{text}Console: {link}\nCommands: cresset --config {} inbox\n\
         Nothing leaves this machine. Ctrl-C deletes the trial's hubs.\n",
        config.display()
    )
}
