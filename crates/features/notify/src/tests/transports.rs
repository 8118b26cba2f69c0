//! What particular receivers need: Python's `http.server`, Teams, and mail servers that want OAuth.

use std::collections::BTreeMap;
use std::path::PathBuf;

use axum::Json;
use cresset_test_support::smtp::{NEEDS, SmtpServer};
use serde_json::json;

use super::*;
use crate::notice::Notice;
use crate::transport::Transport;

fn open(settings: &str) -> Transport {
    Transport::open(&parse(settings).unwrap()[0]).unwrap()
}

async fn send(transport: &Transport) -> Result<(), String> {
    let notice = Notice::new_test_notice("AT hub.at.example", "duty");
    transport.send("duty@cert.example", "d1", &notice).await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_status_counts_although_the_body_may_be_cut_off() {
    let receiver = Receiver { server: TestServer::start_abrupt().await, ..Receiver::start() };
    assert_eq!(send(&open(&receiver.channel("chat", ""))).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn teams_gets_a_card_and_needs_no_signing_key() {
    let receiver = Receiver::start();
    receiver.respond(202);
    let settings = receiver.channel("chat", "format = 'teams'").replace("key_file =", "#");
    assert_eq!(send(&open(&settings)).await, Ok(()));
    let (_, headers, body) = receiver.calls.lock().remove(0);
    assert!(!headers.contains_key("webhook-signature") && body.get("cresset").is_none());
    assert_eq!(body["type"], "message");
    let attachment = &body["attachments"][0];
    assert_eq!(attachment["contentType"], "application/vnd.microsoft.card.adaptive");
    assert_eq!(attachment["content"]["body"][0]["inlines"][0]["text"], "[TLP:CLEAR] Test notification");
}

/// A mail server, and a token endpoint whose newest token it accepts.
struct OauthMail {
    server: SmtpServer,
    endpoint: TestServer,
    /// The form of each token request.
    requests: Arc<Mutex<Vec<BTreeMap<String, String>>>>,
    directory: tempfile::TempDir,
}

impl OauthMail {
    fn start(expires_in: Value) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let Some(server) = SmtpServer::start(directory.path(), "starttls") else {
            cresset_test_support::report_skip_or_panic("smtp", NEEDS);
            return None;
        };
        let requests = Arc::new(Mutex::new(Vec::<BTreeMap<String, String>>::new()));
        let recorded = requests.clone();
        let accepted = directory.path().join("token");
        let issue = move |body: String| async move {
            let form: BTreeMap<String, String> = url::form_urlencoded::parse(body.as_bytes()).into_owned().collect();
            if form["client_secret"] != "a password for tests" {
                let refusal = json!({ "error": "invalid_client", "error_description": form["client_secret"] });
                return (StatusCode::UNAUTHORIZED, Json(refusal));
            }
            recorded.lock().push(form);
            let token = format!("token-{}", recorded.lock().len());
            std::fs::write(accepted, &token).unwrap();
            (StatusCode::OK, Json(json!({ "access_token": token, "expires_in": expires_in })))
        };
        let endpoint = TestServer::start(Router::new().route("/token", post(issue)));
        let mail = Self { server, endpoint, requests, directory };
        let authorities = [mail.file("ca.pem"), mail.endpoint.egress().ca.unwrap()];
        let both = authorities.map(|file| std::fs::read_to_string(file).unwrap()).concat();
        std::fs::write(mail.file("both.pem"), both).unwrap();
        Some(mail)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn channel(&self) -> String {
        let server = self.server.format_notification_config().replace("ca.pem", "both.pem");
        let url = self.endpoint.url();
        format!(
            "[[notify]]\nname = 'duty'\n{server}to = ['duty@cert.example']\ntoken_url = '{url}/token'\n\
             client_id = 'cresset'\nscope = 'https://mail.example/.default'\n"
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_serves_until_shortly_before_it_expires() {
    for (expires_in, fetches) in [(json!(3_599), 1), (json!("3599"), 1), (json!(5), 2)] {
        let Some(mail) = OauthMail::start(expires_in) else { return };
        let transport = open(&mail.channel());
        assert_eq!((send(&transport).await, send(&transport).await), (Ok(()), Ok(())));
        let messages = mail.server.read_received_messages();
        assert!(messages.len() == 2 && messages.iter().all(|message| message["authenticated"] == true));
        let requests = mail.requests.lock().clone();
        assert_eq!(requests.len(), fetches);
        let sent = ["grant_type", "client_id", "scope"].map(|name| requests[0][name].as_str());
        assert_eq!(sent, ["client_credentials", "cresset", "https://mail.example/.default"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_is_replaced() {
    let Some(mail) = OauthMail::start(json!(3_599)) else { return };
    let hub = TestGateway::start().await;
    let running = Running::start(&hub.context, &mail.channel());
    running.send(alert("first", "green")).await;
    eventually(|| mail.server.read_received_messages().pop()).await;
    std::fs::write(mail.file("token"), "revoked").unwrap();
    running.send(alert("second", "green")).await;
    eventually(|| mail.server.read_received_messages().into_iter().nth(1)).await;
    assert_eq!(mail.requests.lock().len(), 2);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_request_follows_the_outbound_rules_and_its_errors_hide_the_secret() {
    let Some(mail) = OauthMail::start(json!(3_599)) else { return };
    let unlisted = parse(&mail.channel().replace("networks =", "#")).unwrap();
    let error = crate::check_key_and_certificate_files(&unlisted).unwrap_err().to_string();
    assert!(error.contains("`token_url`") && error.contains("not on the public internet"), "{error}");

    let error = send(&open(&mail.channel().replace("both.pem", "ca.pem"))).await.unwrap_err();
    assert!(error.starts_with("`token_url` gives no token") && error.contains("certificate"), "{error}");

    std::fs::write(mail.server.password_file(), "another secret").unwrap();
    let error = send(&open(&mail.channel())).await.unwrap_err();
    assert_eq!(error, "`token_url` gives no token: HTTP 401 Unauthorized invalid_client");
    assert!(mail.server.read_received_messages().is_empty());
}
