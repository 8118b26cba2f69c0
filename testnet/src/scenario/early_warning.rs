//! An alert from Estonia is delivered in Austria, acknowledged, and forwarded to the CSIRTs network.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_test_support::smtp::{self, SmtpServer};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::webhook::Webhook;
use crate::{audit, founding, skip};

const AUSTRIA: usize = 0;
/// Nobody there acknowledges.
const LUXEMBOURG: usize = 1;
const ESTONIA: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(90);
/// Exit codes of a replay below this one are clean: WITNESSED, SIGNED-ONLY and STALE.
const INCOMPLETE: i32 = 12;
const TITLE: &str = "Wiper in substations, spread from update.vendor.example";
const DUTY: &str = "duty@cert.example";
const CSIRTS: &str = "warnings@csirts.example";
const PHONE: &str = "+352 555 0100";

/// End-to-end test of an urgent warning. Sets up three hubs with mail and chat notifications, then follows one
/// alert from Estonia to Austria and on to the CSIRTs network (the EU's incident response teams), and audits its
/// times.
pub(crate) fn run_early_warning_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;

    // The test needs a local mail server, which may not be installed.
    let Some(mail) = SmtpServer::start(&directory.join("mail"), "starttls") else {
        return skip::report_skip_or_fail("the scenario early-warning", smtp::NEEDS, "smtp");
    };

    let story = StepReporter::new();
    let runtime = Runtime::new()?;
    println!("An alert from Estonia is delivered in Austria, acknowledged, and forwarded to the CSIRTs network.");
    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;

    // Local servers stand in for the mail and chat systems. The hubs must know them before they start.
    let chat = runtime.block_on(Webhook::start(directory))?;
    let sender_chat = runtime.block_on(Webhook::start(directory))?;
    add_notification_channels(&topology, &mail, &chat, &sender_chat)?;
    let network = Network::start_connected(&programs, &topology)?;

    // The steps share this state. `alert` is filled in once the alert is sent.
    let mut scenario = EarlyWarningScenario {
        story: &story,
        network,
        runtime,
        mail,
        chat,
        sender_chat,
        directory,
        alert: String::new(),
    };
    run_alert_steps(&mut scenario, &programs, &consortium)?;
    scenario.network.stop_all()
}

/// Gives Austria channels that announce alerts, and Estonia one that announces overdue acknowledgements.
fn add_notification_channels(
    topology: &Topology,
    mail: &SmtpServer,
    chat: &Webhook,
    sender_chat: &Webhook,
) -> Result<()> {
    let server = mail.format_notification_config();
    let austria = &topology.hubs[AUSTRIA];
    austria.add_notification_channel("duty", &format!("{server}to = [{DUTY:?}]\nceiling = \"amber\""))?;
    austria.add_notification_channel("chat", &chat.format_notification_config())?;
    austria.add_notification_channel(
        "csirts-network",
        &format!("{server}to = [{CSIRTS:?}]\nsubscribe = [\"early-warning\"]"),
    )?;

    let overdue = format!("{}subscribe = [\"overdue\"]\nceiling = \"amber\"", sender_chat.format_notification_config());
    topology.hubs[ESTONIA].add_notification_channel("chat", &overdue)
}

/// Follows the alert from its sending to the audit.
fn run_alert_steps(scenario: &mut EarlyWarningScenario<'_>, programs: &Programs, consortium: &str) -> Result<()> {
    let story = scenario.story;
    story.run_step("Austria tests its channels, and Luxembourg states its duty contact", || {
        scenario.test_channels_and_publish_contact()
    })?;
    story.run_step("Estonia sends an alert; Austria is notified by mail and chat", || {
        scenario.send_alert_and_check_notifications()
    })?;
    story.run_step("Austria acknowledges, and Estonia sees it", || scenario.acknowledge_alert_and_await_receipt())?;
    story.run_step("Luxembourg does not: Estonia is told whom to call", || {
        scenario.check_escalation_names_duty_contact()
    })?;

    story.run_step("Austria warns the CSIRTs network while its mail server is down", || {
        scenario.test_mail_outage_is_reported()
    })?;
    story
        .run_step("The warning survives a crash of the hub, and arrives", || scenario.test_warning_survives_crash())?;
    story.run_step("The audit report shows the times", || scenario.check_audit_timeline(programs, consortium))
}

struct EarlyWarningScenario<'a> {
    story: &'a StepReporter,
    network: Network<'a>,
    runtime: Runtime,
    mail: SmtpServer,
    /// Austria's webhook.
    chat: Webhook,
    /// Estonia's webhook.
    sender_chat: Webhook,
    directory: &'a Path,
    alert: String,
}

impl EarlyWarningScenario<'_> {
    fn test_channels_and_publish_contact(&self) -> Result<()> {
        for command in [
            &["hub", "config", "check"][..],
            &["connector", "notify", "test", "duty"],
            &["connector", "notify", "test", "chat"],
        ] {
            self.network.hub(AUSTRIA).run_cli(command, &[0])?;
        }
        let file = self.directory.join("contacts.toml");
        let contact = "role = \"duty-officer\"\nname = \"Duty desk\"\nhours = \"24/7\"";
        std::fs::write(&file, format!("[[contact]]\n{contact}\nphones = [{PHONE:?}]\n"))?;
        self.network.hub(LUXEMBOURG).run_cli(&["peer", "contacts", "state", &file.to_string_lossy()], &[0])?;
        poll_until_some("Estonia to have the contact", DEADLINE, || {
            Ok(run_json(self.network.hub(ESTONIA), &["peer", "contacts"])?.to_string().contains(PHONE).then_some(()))
        })
    }

    fn send_alert_and_check_notifications(&mut self) -> Result<()> {
        let options =
            "--severity critical --label green --kind large-scale --sector energy --aware-at 20m --acknowledge-by 2s";
        let arguments: Vec<&str> = ["alert", "send", "--title", TITLE].into_iter().chain(options.split(' ')).collect();
        let sent = run_json(self.network.hub(ESTONIA), &arguments)?;
        self.alert = sent["id"].as_str().context("the alert has no id")?.to_owned();
        let (_, call) = self.runtime.block_on(self.chat.wait_for_alert(&self.alert))?;
        ensure!(call["cresset"]["content"]["alert"]["title"] == TITLE, "the webhook got {call}");
        let body = self.wait_for_and_print_mail(DUTY, "Alert from EE")?;
        ensure!(
            body.contains("update[.]vendor[.]example") && body.contains(&format!("cresset alert ack {}", self.alert))
        );
        Ok(())
    }

    fn acknowledge_alert_and_await_receipt(&self) -> Result<()> {
        self.network.hub(AUSTRIA).run_cli(&["alert", "ack", &self.alert], &[0])?;
        poll_until_some("Estonia to see the acknowledgement", DEADLINE, || {
            let shown = run_json(self.network.hub(ESTONIA), &["alert", "show", &self.alert])?;
            let mut receipts = shown["receipts"].as_array().into_iter().flatten();
            Ok(receipts
                .any(|receipt| receipt["hub"]["country"] == "AT" && receipt["acknowledged"].is_u64())
                .then_some(()))
        })
    }

    fn check_escalation_names_duty_contact(&mut self) -> Result<()> {
        let (_, call) = self.runtime.block_on(self.sender_chat.wait_for_alert(&self.alert))?;
        let text = call["text"].as_str().unwrap_or_default();
        self.print_quoted(text);
        ensure!(text.contains("- LU ") && text.contains(PHONE), "the escalation lacks Luxembourg's duty contact");
        Ok(())
    }

    fn test_mail_outage_is_reported(&mut self) -> Result<()> {
        self.mail.stop();
        let austria = self.network.hub(AUSTRIA);
        austria.run_cli(&["alert", "early-warning", &self.alert, "--send"], &[0])?;

        let warning = poll_until_some("the outage to show in the status", DEADLINE, || {
            let status = run_json(austria, &["status"])?;
            let mut warnings = status["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
            Ok(warnings.find(|warning| warning.contains("`csirts-network` fails, 1 waiting")).map(str::to_owned))
        })?;
        self.story.print_text(&warning);

        let doctor = austria.run_cli(&["doctor"], &[1])?;
        ensure!(
            String::from_utf8_lossy(&doctor.stdout).contains("`csirts-network` fails"),
            "`doctor` misses the outage"
        );
        Ok(())
    }

    fn test_warning_survives_crash(&mut self) -> Result<()> {
        self.network.kill_hub(AUSTRIA)?;
        self.mail.spawn_process();
        self.network.start_stopped_hub(AUSTRIA)?;
        let body = self.wait_for_and_print_mail(CSIRTS, "Early warning from AT")?;
        ensure!(body.contains("Wiper in substations"), "the early warning has no content");

        poll_until_some("the backlog to clear", DEADLINE, || {
            let status = run_json(self.network.hub(AUSTRIA), &["status"])?;
            let mut targets = status["targets"].as_array().context("the status has no targets")?.iter();
            Ok(targets.all(|target| target["backlog"] == 0 && target["error"].is_null()).then_some(()))
        })?;

        let outside = self.mail.read_received_messages().iter().filter(|mail| mail["to"][0] == CSIRTS).count();
        ensure!(outside == 1, "the CSIRTs network got {outside} mails");
        Ok(())
    }

    /// Checks that the audit report has each step of the alert with its time since awareness, and prints the steps.
    fn check_audit_timeline(&self, programs: &Programs, consortium: &str) -> Result<()> {
        let mut round = 0;

        // The hubs log the steps in the background.
        let steps = poll_until_some("the steps to be signed", DEADLINE, || {
            round += 1;
            let bundles = self.export_bundles(round)?;
            let replay = audit::run_audit_replay(programs, &bundles, consortium, None)?;
            ensure!(replay.code < INCOMPLETE, "the verdict is {}:{}", replay.verdict, replay.format_findings());

            let steps = replay.section("alerts")["timelines"][0]["steps"].as_array().cloned().unwrap_or_default();
            self.check_timeline_steps(&steps)?;
            Ok(Some(steps))
        })?;

        self.print_timeline(&steps);
        Ok(())
    }

    /// Exports every hub's bundle into a directory named after `round`.
    fn export_bundles(&self, round: usize) -> Result<Vec<PathBuf>> {
        let mut bundles = Vec::new();
        for hub in self.network.hubs() {
            let bundle = self.directory.join(format!("bundle-{round}-{}", hub.site.country));
            hub.export_bundle(&bundle)?;
            bundles.push(bundle);
        }
        Ok(bundles)
    }

    /// Checks that each step is listed, and counts from Estonia's awareness 20 minutes before the alert.
    fn check_timeline_steps(&self, steps: &[Value]) -> Result<()> {
        for (step, hub) in [("sent", ESTONIA), ("acknowledged", AUSTRIA), ("sent", AUSTRIA), ("delivered", AUSTRIA)] {
            let domain = self.network.hub(hub).site.domain.as_str();
            let entry = steps.iter().find(|entry| entry["step"] == step && entry["by"] == domain);
            let elapsed = entry.and_then(|entry| entry["elapsed_s"].as_u64());
            ensure!(elapsed >= Some(20 * 60), "no step `{step}` after awareness in {steps:?}");
        }
        Ok(())
    }

    fn print_timeline(&self, steps: &[Value]) {
        let mut rows = Vec::new();
        for step in steps {
            let description = step["what"].as_str().unwrap_or_default().to_owned();
            rows.push(vec![format!("{} s after awareness", step["elapsed_s"]), description]);
        }
        self.story.print_table(&rows);
    }

    /// Waits for a mail, shows it, and returns its body.
    fn wait_for_and_print_mail(&self, address: &str, subject: &str) -> Result<String> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mail = poll_until_some(&format!("mail to {address}"), DEADLINE, || {
            let is_expected =
                |mail: &Value| mail["to"][0] == address && text(&mail["headers"]["subject"]).contains(subject);
            Ok(self.mail.read_received_messages().into_iter().find(is_expected))
        })?;
        self.print_quoted(&format!(
            "To: {address}\nSubject: {}\n\n{}",
            text(&mail["headers"]["subject"]),
            text(&mail["body"])
        ));
        Ok(text(&mail["body"]))
    }

    fn print_quoted(&self, text: &str) {
        text.lines().for_each(|line| self.story.print_text(&format!("| {line}")));
    }
}

fn run_json(hub: Hub<'_>, arguments: &[&str]) -> Result<Value> {
    Ok(serde_json::from_slice(&hub.run_cli(&[&["--json"], arguments].concat(), &[0])?.stdout)?)
}
