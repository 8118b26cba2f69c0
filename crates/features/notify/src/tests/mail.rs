//! Mail tests against aiosmtpd.

use cresset_test_support::smtp::{NEEDS, SmtpServer};

use super::*;

fn server(directory: &tempfile::TempDir, security: &'static str) -> Option<SmtpServer> {
    let server = SmtpServer::start(&directory.path().join(security), security);
    if server.is_none() {
        cresset_test_support::report_skip_or_panic("smtp", NEEDS);
    }
    server
}

fn channel(name: &str, settings: &str, to: &str) -> String {
    format!("[[notify]]\nname = {name:?}\n{settings}to = [{to}]\n")
}

async fn messages(server: &SmtpServer, count: usize) -> Vec<Value> {
    eventually(|| Some(server.read_received_messages()).filter(|messages| messages.len() >= count)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_arrives_as_plain_text_and_waits_through_an_outage() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut server) = server(&directory, "starttls") else { return };
    let hub = TestGateway::start().await;
    let running =
        Running::start(&hub.context, &channel("duty", &server.format_notification_config(), "'duty@cert.example'"));
    let description = "See https://evil.example/a\n.\nQUIT\nBcc: other@cert.example".into();
    running.send(AlertForm { description, ..alert("Tõrge =?utf-8?q?=0D=0ABcc:_x?=", "green") }).await;
    let mail = messages(&server, 1).await.remove(0);
    assert_eq!(mail["headers"]["subject"], "[TLP:GREEN] Alert from AT, severity high: Tõrge = ?utf-8?q?=0D=0ABcc:_x?=");
    assert_eq!((&mail["to"][0], &mail["authenticated"]), (&"duty@cert.example".into(), &true.into()));
    assert!(
        mail["headers"]["content-type"].as_str().unwrap().starts_with("text/plain") && mail["headers"]["bcc"].is_null()
    );
    let quoted = "> See https[://]evil[.]example/a\n> .\n> QUIT\n> Bcc: other[@]cert[.]example\n";
    assert!(mail["body"].as_str().unwrap().contains(quoted), "{mail}");
    running.until(|target| target.backlog == 0).await;

    server.stop();
    running.send(alert("during the outage", "green")).await;
    let target = running.until(|target| target.error.is_some()).await;
    assert!(target.backlog == 1 && target.error.unwrap().to_string().starts_with("connecting to 127.0.0.1:"));
    server.spawn_process();
    running.until(|target| target.backlog == 0 && target.error.is_none()).await;
    let all = server.read_received_messages();
    assert!(all.len() == 2 && all[1]["body"].as_str().unwrap().contains("during the outage"), "{all:?}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_mailbox_keeps_mail_from_nobody_else() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = server(&directory, "tls") else { return };
    let hub = TestGateway::start().await;
    let start = |to| Running::start(&hub.context, &channel("duty", &server.format_notification_config(), to));
    let running = start("'unknown@cert.example', 'duty@cert.example'");
    running.send(alert("first", "green")).await;
    let error = running.until(|target| target.error.is_some()).await.error.unwrap().to_string();
    assert_eq!(error, "the mail server rejects mail to unknown@cert.example: 550 5.1.1 no such mailbox");
    running.stop().await;

    let running = start("'corrected@cert.example', 'duty@cert.example'");
    running.until(|target| target.backlog == 0).await;
    let recipients: Vec<Value> = server.read_received_messages().iter().map(|mail| mail["to"][0].clone()).collect();
    assert_eq!(recipients, ["duty@cert.example", "corrected@cert.example"]);
    running.stop().await;
}

fn list_recipients(server: &SmtpServer) -> Vec<String> {
    let messages = server.read_received_messages();
    let mut recipients = Vec::from_iter(messages.iter().map(|mail| mail["to"][0].as_str().unwrap().to_owned()));
    recipients.sort();
    recipients
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_with_an_accent_keeps_mail_from_nobody_else() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = server(&directory, "starttls") else { return };
    let hub = TestGateway::start().await;
    let to = "'sécurité@town.example', 'Jörg <duty@behörde.example>', 'duty@cert.example'";
    let settings = channel("duty", &server.format_notification_config().replace("hub@cert", "hub@cért"), to);
    let running = Running::start(&hub.context, &settings);
    running.send(alert("Tõrge", "green")).await;
    let error = running.until(|target| target.error.is_some()).await.error.unwrap().to_string();
    assert!(error.contains("lacks SMTPUTF8") && error.contains("sécurité@town.example"), "{error}");
    assert_eq!(list_recipients(&server), ["duty@cert.example", "duty@xn--behrde-yxa.example"]);
    let headers = &server.read_received_messages()[0]["headers"];
    assert_eq!(headers["to"], "Jörg <duty@xn--behrde-yxa.example>, duty@cert.example");
    assert_eq!(headers["from"], "Cresset <hub@xn--crt-bma.example>");
    running.stop().await;

    std::fs::write(directory.path().join("starttls/smtputf8"), "").unwrap();
    let running = Running::start(&hub.context, &settings);
    running.until(|target| target.backlog == 0).await;
    assert_eq!(list_recipients(&server)[2..], ["sécurité@town.example"]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reply_holds_up_no_other_recipient_and_no_later_alert() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = server(&directory, "starttls") else { return };
    let hub = TestGateway::start().await;
    let settings = channel("duty", &server.format_notification_config(), "'slow@cert.example', 'duty@cert.example'");
    let running = Running::start(&hub.context, &settings);
    running.send(alert("first", "green")).await;
    messages(&server, 2).await;
    running.send(alert("second", "green")).await;
    messages(&server, 4).await;
    assert_eq!(running.until(|target| target.backlog == 2).await.error, None);

    std::fs::write(directory.path().join("starttls/scanned"), "").unwrap();
    running.until(|target| target.backlog == 0).await;
    assert_eq!(
        list_recipients(&server),
        ["duty@cert.example", "duty@cert.example", "slow@cert.example", "slow@cert.example"]
    );
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mail_that_is_never_answered_is_sent_three_times() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = server(&directory, "starttls") else { return };
    let hub = TestGateway::start().await;
    let settings = channel("duty", &server.format_notification_config(), "'mute@cert.example', 'duty@cert.example'");

    // A start retries what was set aside.
    for start in 0..3 {
        let running = Running::start(&hub.context, &settings);
        if start == 0 {
            running.send(alert("first", "green")).await;
        }
        let error = running.until(|target| target.error.is_some()).await.error.unwrap().to_string();
        assert!(error.contains("did not answer for mail to mute@cert.example"), "{error}");
        running.stop().await;
    }

    let running = Running::start(&hub.context, &settings);
    running.until(|target| target.backlog == 0).await;
    assert_eq!(
        list_recipients(&server),
        ["duty@cert.example", "mute@cert.example", "mute@cert.example", "mute@cert.example"]
    );
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_421_is_an_outage() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = server(&directory, "starttls") else { return };
    let hub = TestGateway::start().await;
    let busy = directory.path().join("starttls/busy");
    std::fs::write(&busy, "").unwrap();

    // The rejection of another recipient must not set the alert aside.
    let settings = channel("duty", &server.format_notification_config(), "'duty@cert.example', 'é@cert.example'");
    let running = Running::start(&hub.context, &settings);
    running.send(alert("first", "green")).await;
    let error = running.until(|target| target.error.is_some()).await.error.unwrap().to_string();
    assert_eq!(error, "the mail server takes no mail at the moment: 421 4.4.2 too many messages");

    std::fs::remove_file(busy).unwrap();
    assert_eq!(messages(&server, 1).await[0]["to"][0], "duty@cert.example");
    running.stop().await;
}

#[test]
fn an_entry_that_was_queued_before_an_upgrade_is_read() {
    let stored = r#"{"position":"0-1","delivery":"d1","item":{"overdue":{"id":"a"}},"accepted":[]}"#;
    assert!(serde_json::from_str::<crate::outbox::OutboxEntry>(stored).unwrap().unanswered.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_sent_without_tls_trust_and_the_password() {
    let directory = tempfile::tempdir().unwrap();
    let Some((plain, secure)) = server(&directory, "none").zip(server(&directory, "starttls")) else { return };
    let hub = TestGateway::start().await;
    let channels = [
        ("plain", plain.format_notification_config(), None),
        (
            "downgraded",
            plain.format_notification_config().replace("tls = \"none\"", ""),
            Some("STARTTLS is not supported"),
        ),
        (
            "untrusted",
            secure.format_notification_config().replace("starttls/ca.pem", "none/ca.pem"),
            Some("invalid peer certificate"),
        ),
        (
            "stranger",
            secure.format_notification_config().replace("user = \"hub\"", "user = \"other\""),
            Some("signing in at"),
        ),
        ("unlisted", secure.format_notification_config().replace("networks =", "#"), Some("`networks`")),
    ];
    let settings: String = channels.iter().map(|(name, keys, _)| channel(name, keys, "'duty@cert.example'")).collect();
    let running = Running::start(&hub.context, &settings);
    for (name, _, expected) in channels {
        let error = running.notifier.send_test_message(name).await.unwrap().target.error;
        assert_eq!(error.is_some(), expected.is_some(), "{name}: {error:?}");
        let text = error.unwrap_or_default().to_string();
        assert!(text.contains(expected.unwrap_or_default()), "{name}: {text}");
    }
    assert_eq!((plain.read_received_messages().len(), secure.read_received_messages().len()), (1, 0));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_self_signed_server_is_pinned_and_gets_the_client_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let hub = TestGateway::start().await;
    for security in ["starttls", "tls"] {
        let Some(mut server) = server(&directory, security) else { return };
        let file = |name: &str| directory.path().join(security).join(name);
        // Serve the self-signed CA certificate, which has no host name. Reuse the old server certificate for the client.
        server.stop();
        for (from, to) in [
            ("server.pem", "client.pem"),
            ("server.key", "client.key"),
            ("ca.pem", "server.pem"),
            ("ca.key", "server.key"),
            ("ca.pem", "clients.pem"),
        ] {
            std::fs::copy(file(from), file(to)).unwrap();
        }
        server.spawn_process();
        let known = format!(
            "{}certificate = {:?}\nkey = {:?}\n",
            server.format_notification_config(),
            file("client.pem"),
            file("client.key")
        );
        let channels = [
            ("pinned", known.clone()),
            ("anonymous", server.format_notification_config()),
            ("other", known.replace("ca.pem", "client.pem")),
        ];
        let settings: String = channels.iter().map(|(name, keys)| channel(name, keys, "'duty@cert.example'")).collect();
        let running = Running::start(&hub.context, &settings);
        assert_eq!(running.notifier.send_test_message("pinned").await.unwrap().target.error, None, "{security}");
        assert!(running.notifier.send_test_message("anonymous").await.unwrap().target.error.is_some(), "{security}");
        let error = running.notifier.send_test_message("other").await.unwrap().target.error.unwrap().to_string();
        assert!(error.contains("invalid peer certificate") && error.contains("`ca`"), "{error}");
        assert_eq!(server.read_received_messages().len(), 1);
        running.stop().await;
    }
}
