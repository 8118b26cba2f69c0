//! Mail and webhook transports.
//!
//! Mail is sent as plain text by SMTP, with a password or a token from the client credentials grant (RFC 6749 section
//! 4.4).

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use axum::http::{Method, StatusCode};
use cresset_gateway::connector;
use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{EgressSettings, OutboundClient, OutboundError, read_secret};
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::SECONDS_PER_DAY;
use data_encoding::{BASE64, BASE64_NOPAD};
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use lettre::transport::smtp::client::{CertificateStore, Identity, SmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::{Address, Message};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};
use thiserror::Error;
use url::Url;

use self::DeliveryError::{Rejected, Throttled, Unanswered, Unavailable};
use crate::config::{ChannelConfig, ConfigError, Destination, KEY_COMMAND, MailRoute, SmtpSecurity, WebhookFormat};
use crate::notice::Notice;

pub(crate) enum Transport {
    Mail(Arc<Mailer>),
    Webhook(Box<Webhook>),
}

/// Checks the channels' key and certificate files without sending. A running hub only reports such errors as a failing channel.
pub fn check_key_and_certificate_files(configs: &[ChannelConfig]) -> Result<(), ConfigError> {
    configs.iter().try_for_each(|config| Transport::open(config).map(drop))
}

impl Transport {
    pub(crate) fn open(config: &ChannelConfig) -> Result<Self, ConfigError> {
        match config.parse_destination()? {
            Destination::Mail(route) => Mailer::open(config, route).map(Arc::new).map(Self::Mail),
            Destination::Webhook(url) => Webhook::with_config(config, &url).map(Box::new).map(Self::Webhook),
        }
    }

    /// The recipients, each of which accepts or rejects a notice independently.
    pub(crate) fn recipients(&self) -> Vec<String> {
        match self {
            Self::Mail(mailer) => mailer.recipients(),
            Self::Webhook(_) => vec!["webhook".to_owned()],
        }
    }

    pub(crate) async fn send(&self, recipient: &str, delivery: &str, notice: &Notice) -> Result<(), DeliveryError> {
        match self {
            Self::Mail(mailer) => mailer.send(recipient, delivery, notice).await,
            Self::Webhook(webhook) => webhook.send(delivery, notice).await,
        }
    }
}

/// Names the setting that `error` is about, or else `default_key`.
fn outbound_setting_error(config: &ChannelConfig, default_key: &'static str, error: &OutboundError) -> ConfigError {
    let key = match error {
        OutboundError::Authority(_) | OutboundError::NoAuthorities => "ca",
        OutboundError::Identity(..) | OutboundError::IncompleteIdentity => "certificate",
        OutboundError::Proxy(_) => "proxy",
        _ => default_key,
    };
    config.unusable_setting_error(key, error)
}

/// The longest `Retry-After` that a channel obeys: alerts cannot wait for hours.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// Error messages must not contain object content or URL paths.
#[derive(Debug, Error)]
pub(crate) enum DeliveryError {
    /// The server currently accepts no messages.
    #[error("{0}")]
    Unavailable(String),
    /// The server is unavailable and asks for a retry after this delay.
    #[error("{0}")]
    Throttled(String, Duration),
    /// The server works, and rejects this message or recipient.
    #[error("{0}")]
    Rejected(String),
    /// The server got the message and did not answer, so it may have passed it on.
    #[error("{0}")]
    Unanswered(String),
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Hub(#[from] ServiceError),
}

impl Diagnostic for DeliveryError {
    fn problem(&self) -> Problem {
        match self {
            Self::Outbound(error) => error.problem(),
            Self::Config(error) => error.problem(),
            _ => Problem::new(self),
        }
    }
}

impl DeliveryError {
    pub(crate) fn into_connector_failure(self) -> connector::ConnectorFailure {
        let retry_after = if let Self::Throttled(_, pause) = &self { Some(RETRY_AFTER_MAX.min(*pause)) } else { None };
        connector::ConnectorFailure::new(&self).with_retry_after(retry_after)
    }
}

/// Timeout for connecting to the mail server, and for each reply to a command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The server may scan a mail before it accepts it (RFC 5321 section 4.5.3.2.6).
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_mins(10);
const SESSION_TIMEOUT: Duration = Duration::from_mins(15);
const QUOTE_CHARS_MAX: usize = 200;

pub(crate) struct Mailer {
    route: MailRoute,
    egress: EgressSettings,
    /// `None` with [`SmtpSecurity::None`].
    tls: Option<TlsParameters>,
    login: Option<Login>,
}

enum Login {
    Password(Credentials),
    /// The user, and the source of its tokens.
    Token(String, Box<TokenSource>),
}

/// The mechanisms to try, with their secret.
type SaslLogin = (&'static [Mechanism], Credentials);

impl Mailer {
    fn open(config: &ChannelConfig, route: MailRoute) -> Result<Self, ConfigError> {
        let mut login = None;
        if let (Some(user), Some(file)) = (config.user.clone(), &config.key_file) {
            let secret = read_secret(file).map_err(|error| config.setting_error("key_file", error))?;
            login = Some(match &config.token_url {
                Some(url) => Login::Token(user, Box::new(TokenSource::with_config(config, url, &secret)?)),
                None => Login::Password(Credentials::new(user, secret.to_string())),
            });
        }

        let egress = config.egress();
        let tls =
            (route.security != SmtpSecurity::None).then(|| build_tls_parameters(&egress, &route.host)).transpose();
        let tls = tls.map_err(|error| outbound_setting_error(config, "ca", &error))?;
        Ok(Self { route, egress, tls, login })
    }

    fn recipients(&self) -> Vec<String> {
        self.route.to.iter().map(|mailbox| mailbox.email.to_string()).collect()
    }

    /// Mails a notice to one recipient. Each gets its own SMTP session, so that an unknown mailbox does not block
    /// the others.
    ///
    /// `delivery` identifies the notice, and is the same in every attempt. `Rejected` concerns only this mail,
    /// while `Unavailable` means that the server cannot be used at the moment.
    async fn send(self: &Arc<Self>, recipient: &str, delivery: &str, notice: &Notice) -> Result<(), DeliveryError> {
        // Resolve the server's name, keeping only the addresses that the hub is allowed to connect to.
        let Self { route, egress, .. } = &**self;
        let mut addresses = egress.allow_list.resolve_allowed_addresses(&route.host, route.port).await?;
        if route.security == SmtpSecurity::None {
            // Unencrypted mail must not leave this machine, whatever the name resolves to.
            addresses.retain(|address| address.ip().is_loopback());
        }

        let invalid = || Rejected(format!("cannot compose a mail to {recipient}; check that address"));
        let recipient: Address = recipient.parse().map_err(|_| invalid())?;
        let message = self.build_message(&recipient, delivery, notice).ok_or_else(invalid)?.formatted();

        // Get the credentials first: for OAuth, that may mean fetching a token.
        let login = match &self.login {
            Some(Login::Password(credentials)) => Some((DEFAULT_MECHANISMS, credentials.clone())),
            Some(Login::Token(user, source)) => Some((
                [Mechanism::Xoauth2].as_slice(),
                Credentials::new(user.clone(), source.get_or_fetch_token().await?),
            )),
            None => None,
        };

        // The SMTP client blocks, so the session runs on another thread.
        let mailer = self.clone();
        let session = cresset_tasks::spawn_blocking(move || {
            let mut connection = mailer.connect_and_authenticate(&addresses, login)?;
            let outcome = send_mail(&mut connection, &mailer.route.from.email, &recipient, &message);

            // The reply to QUIT changes nothing, so it is not worth a long wait.
            let _ = connection.set_timeout(Some(REPLY_TIMEOUT));
            connection.abort();
            outcome
        });

        // Three things can fail, in this order: the time limit, the thread, and the session itself.
        let outcome = tokio::time::timeout(SESSION_TIMEOUT, session).await.map_err(|_| OutboundError::Timeout)?;
        outcome.map_err(|error| Unavailable(error.to_string()))?
    }

    fn build_message(&self, recipient: &Address, delivery: &str, notice: &Notice) -> Option<Message> {
        let MailRoute { from, to, .. } = &self.route;

        // RFC 3834: out-of-office replies are not wanted.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let builder = Message::builder()
            .from(from.clone())
            .subject(notice.subject())
            .message_id(Some(format!("<{delivery}@{}>", from.email.domain())))
            .header(ContentType::TEXT_PLAIN)
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("MIME-Version"), "1.0".to_owned()))
            .raw_header(automatic);

        let body = format!("{}\n\n{}\n\n-- \nCresset at {}\n", notice.headline(), notice.render_body(), notice.hub);
        let mut to = if notice.to.is_some() { vec![recipient.clone().into()] } else { to.clone() };

        // Another recipient's address outside ASCII would make this mail need SMTPUTF8 too.
        to.retain(|mailbox| mailbox.email == *recipient || mailbox.email.user().is_ascii());
        to.into_iter().fold(builder, |builder, mailbox| builder.to(mailbox)).body(body).ok()
    }

    /// Opens an SMTP session and signs in. Blocks. Fails if the server does not offer STARTTLS: there is no
    /// fallback to plain text.
    fn connect_and_authenticate(
        &self,
        addresses: &[SocketAddr],
        login: Option<SaslLogin>,
    ) -> Result<SmtpConnection, DeliveryError> {
        let Self { route, tls, .. } = self;
        // TLS starts with the first byte (implicit), after a plain greeting (STARTTLS), or not at all.
        let hello = ClientId::Domain(route.from.email.domain().to_owned());
        let implicit_tls = if route.security == SmtpSecurity::Tls { tls.as_ref() } else { None };

        // The final `None` lets the system choose the local address.
        let mut connection = SmtpConnection::connect(addresses, Some(REPLY_TIMEOUT), &hello, implicit_tls, None)
            .map_err(|error| self.build_smtp_setup_error("connecting to", &error))?;
        if route.security == SmtpSecurity::Starttls
            && let Some(tls) = tls
        {
            connection.starttls(tls, &hello).map_err(|error| self.build_smtp_setup_error("STARTTLS with", &error))?;
        }

        // The handshake accepts any certificate, so the server is authenticated here, before a password is sent.
        if self.tls.is_some() {
            let chain =
                connection.certificate_chain().map_err(|error| self.build_smtp_setup_error("TLS with", &error))?;
            self.egress.verify_server(&self.route.host, chain)?;
        }

        if let Some((mechanisms, credentials)) = login {
            connection
                .auth(mechanisms, &credentials)
                .map_err(|error| self.build_smtp_setup_error("signing in at", &error))?;
        }
        Ok(connection)
    }

    /// Builds the error for a failed `step` of opening a session.
    fn build_smtp_setup_error(&self, step: &str, error: &SmtpError) -> DeliveryError {
        Unavailable(format!("{step} {}:{} failed: {}", self.route.host, self.route.port, format_smtp_error(error)))
    }
}

/// Sends one mail over an open session. Blocks. Unlike lettre's `send`, it knows at which step the server fell silent.
fn send_mail(
    connection: &mut SmtpConnection,
    from: &Address,
    recipient: &Address,
    message: &[u8],
) -> Result<(), DeliveryError> {
    // Only addresses are written outside ASCII. Servers need not take those (RFC 6531).
    let mut parameters = Vec::new();
    if !message.is_ascii() {
        if !connection.server_info().supports_feature(Extension::SmtpUtfEight) {
            let reason =
                format!("the mail server lacks SMTPUTF8 for mail from {from} to {recipient}; use ASCII addresses");
            return Err(Rejected(reason));
        }
        parameters = vec![MailParameter::SmtpUtfEight, MailParameter::Body(MailBodyParameter::EightBitMime)];
    }

    let failure = |error: SmtpError, if_silent: fn(String) -> DeliveryError| {
        let cause = format_smtp_error(&error);
        match error.status().map(u16::from) {
            // The server is shutting down or limits this client (RFC 5321 section 3.8). Exchange also uses 432 for that.
            Some(421 | 432) => Unavailable(format!("the mail server takes no mail at the moment: {cause}")),
            Some(_) => Rejected(format!("the mail server rejects mail to {recipient}: {cause}")),
            None => if_silent(format!("the mail server did not answer for mail to {recipient}: {cause}")),
        }
    };

    connection.command(Mail::new(Some(from.clone()), parameters)).map_err(|error| failure(error, Unavailable))?;
    connection.command(Rcpt::new(recipient.clone(), Vec::new())).map_err(|error| failure(error, Rejected))?;
    connection.command(Data).map_err(|error| failure(error, Unavailable))?;

    // This fails only for a closed socket, which the next step reports.
    let _ = connection.set_timeout(Some(ACCEPTANCE_TIMEOUT));
    connection.message(message).map(drop).map_err(|error| failure(error, Unanswered))
}

/// lettre does not support a custom verifier, and its own rejects self-signed certificates. It therefore checks only the handshake
/// signature, and [`Mailer::connect_and_authenticate`] authenticates the server before the password or a message is sent.
fn build_tls_parameters(egress: &EgressSettings, host: &str) -> Result<TlsParameters, OutboundError> {
    // Reports unusable files before the first mail.
    egress.load_tls_config()?;
    let mut builder = TlsParameters::builder(host.to_owned())
        .certificate_store(CertificateStore::None)
        .dangerous_accept_invalid_certs(true)
        .dangerous_accept_invalid_hostnames(true);
    if let (Some(certificate), Some(key)) = (&egress.certificate, &egress.key) {
        let unusable = || OutboundError::Identity(certificate.clone(), key.clone());
        // Despite its name, lettre 0.11's `from_pem` takes the first argument as one certificate in DER, so no
        // intermediates are sent.
        let load =
            || Identity::from_pem(&CertificateDer::from_pem_file(certificate).ok()?, &std::fs::read(key).ok()?).ok();
        builder = builder.identify_with(load().ok_or_else(unusable)?);
    }
    builder.build_rustls().map_err(|error| OutboundError::Connection(format_smtp_error(&error)))
}

/// Formats the underlying cause without lettre's error category.
fn format_smtp_error(error: &SmtpError) -> String {
    let cause = std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
    let code = error.status().map_or_default(|code| format!("{code} "));
    code + &escape_untrusted(&cause.chars().take(QUOTE_CHARS_MAX).collect::<String>())
}

const SMTP_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// A token is renewed this long before it expires, so that it outlasts the SMTP session.
const RENEWAL_MARGIN_S: u64 = 120;
const LIFETIME_MAX_S: u64 = SECONDS_PER_DAY;
const ERROR_CODE_CHARS_MAX: usize = 80;

/// Keeps a token until shortly before it expires. One that the mail server refuses is dropped with the transport.
struct TokenSource {
    remote: OutboundClient,
    form: Vec<(&'static str, String)>,
    /// The token, and when to renew it.
    current: Mutex<Option<(String, Instant)>>,
}

impl TokenSource {
    /// Validates the settings. Nothing is sent yet.
    fn with_config(config: &ChannelConfig, url: &str, secret: &str) -> Result<Self, ConfigError> {
        let remote =
            OutboundClient::new_allowing_loopback_http(url, &config.egress()).map_err(|error| match error {
                OutboundError::Address(_) => config.setting_error(
                    "token_url",
                    "expected a URL like https://login.example/token, without user, `?` or `#`",
                ),
                error => config.unusable_setting_error("token_url", &error),
            })?;
        let mut form = vec![("grant_type", "client_credentials".to_owned()), ("client_secret", secret.to_owned())];
        form.extend(config.client_id.clone().map(|id| ("client_id", id)));
        form.extend(config.scope.clone().map(|scope| ("scope", scope)));
        Ok(Self { remote, form, current: Mutex::default() })
    }

    async fn get_or_fetch_token(&self) -> Result<String, DeliveryError> {
        let now = Instant::now();
        let current = self.current.lock().clone();
        if let Some((token, _)) = current.filter(|(_, renewal)| now < *renewal) {
            return Ok(token);
        }

        let failed = |reason: String| Unavailable(format!("`token_url` gives no token: {reason}"));
        let (token, lifetime_s) = self.fetch_token().await.map_err(failed)?;
        let renewal = now + Duration::from_secs(lifetime_s.min(LIFETIME_MAX_S).saturating_sub(RENEWAL_MARGIN_S));
        *self.current.lock() = Some((token.clone(), renewal));
        Ok(token)
    }

    /// Returns a new token with its lifetime in seconds, which is 0 if the server states none.
    async fn fetch_token(&self) -> Result<(String, u64), String> {
        let request = self
            .remote
            .build_post_request()
            .timeout(SMTP_TIMEOUT)
            .header("accept", "application/json")
            .form(&self.form);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await;
        let response = response.map_err(|error| error.problem().one_line())?;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status.is_success() {
            return parse_token_response(&body);
        }

        // Only the error code, because the description may quote the secret.
        let is_plain = |character: &char| character.is_ascii_alphanumeric() || *character == '_';
        let code: String =
            get_text_or_empty(&body, "error").chars().take_while(is_plain).take(ERROR_CODE_CHARS_MAX).collect();
        Err(format!("HTTP {} {code}", response.status).trim_end().to_owned())
    }
}

/// Reads the token, and its lifetime in seconds, from a successful response.
fn parse_token_response(body: &Value) -> Result<(String, u64), String> {
    let token = get_text_or_empty(body, "access_token");
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("the response has no valid `access_token`".to_owned());
    }

    let lifetime_s = match body.get("expires_in") {
        // Some servers send the number as a string.
        Some(Value::String(text)) => text.parse().ok(),
        other => other.and_then(Value::as_u64),
    };
    Ok((token.to_owned(), lifetime_s.unwrap_or(0)))
}

fn get_text_or_empty<'a>(body: &'a Value, name: &str) -> &'a str {
    body.get(name).and_then(Value::as_str).unwrap_or_default()
}

const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);
const KEY_BYTES_MIN: usize = 16;
/// Mattermost splits a longer text into several posts, at 4,000 characters in old installations. That would end the code block.
const TEXT_CHARS_MAX: usize = 3_500;

pub(crate) struct Webhook {
    remote: OutboundClient,
    path: String,
    query: Option<String>,
    format: WebhookFormat,
    /// Optional for Teams.
    key: Option<hmac::Key>,
}

impl Webhook {
    fn with_config(config: &ChannelConfig, url: &Url) -> Result<Self, ConfigError> {
        // Errors quote the server's address, so the secret path is kept out of it.
        let remote = OutboundClient::new_allowing_loopback_http(&url.origin().ascii_serialization(), &config.egress());
        let remote = remote.map_err(|error| outbound_setting_error(config, "url", &error))?;

        let key = config.key_file.as_deref().map(|file| read_key(config, file)).transpose()?;
        let path = url.path().strip_prefix('/').unwrap_or_default().to_owned();
        let format = config.format.unwrap_or_default();
        Ok(Self { remote, path, query: url.query().map(str::to_owned), format, key })
    }

    /// Posts a notice, signed if the channel has a key. `delivery` is the same in every attempt, so that the
    /// receiver can drop repeats.
    async fn send(&self, delivery: &str, notice: &Notice) -> Result<(), DeliveryError> {
        let body = match self.format {
            WebhookFormat::Json => build_json_body(notice).to_string(),
            WebhookFormat::Teams => build_teams_message(notice).to_string(),
        };

        // The headers follow the Standard Webhooks specification. The signature covers id, time and body, so the
        // receiver can detect forged and replayed notices.
        let now = jiff::Timestamp::now().as_second();
        let mut request = self
            .remote
            .build_request_with_query(Method::POST, &self.path, self.query.as_deref())
            .timeout(WEBHOOK_TIMEOUT)
            .header("content-type", "application/json")
            .header("webhook-id", delivery)
            .header("webhook-timestamp", now);
        if let Some(key) = &self.key {
            request = request.header("webhook-signature", sign_payload(key, delivery, now, &body));
        }

        // Only the status counts. A failure to read the body would repeat a notice that has arrived.
        let response = self.remote.send_ignoring_body(request.body(body)).await?;
        // A redirect is an error. Do not quote its target, which usually contains the webhook's secret path.
        if response.redirect_target().is_some() {
            return Err(Unavailable("the webhook redirects; put its real address in `url`".to_owned()));
        }

        let status = response.status;
        match status {
            status if status.is_success() => Ok(()),
            // A web application firewall may block individual messages, such as one that quotes an exploit.
            StatusCode::BAD_REQUEST
            | StatusCode::FORBIDDEN
            | StatusCode::PAYLOAD_TOO_LARGE
            | StatusCode::UNPROCESSABLE_ENTITY => Err(Rejected(format!("the webhook rejects a message with {status}"))),
            _ => {
                let reason = format!("the webhook responds with {status}");
                Err(match parse_retry_after(&response.headers) {
                    Some(pause) => Throttled(reason, pause),
                    None => Unavailable(reason),
                })
            }
        }
    }
}

fn read_key(config: &ChannelConfig, file: &Path) -> Result<hmac::Key, ConfigError> {
    let secret = read_secret(file).map_err(|error| config.setting_error("key_file", error))?;
    let too_short = format!(
        "the key needs {KEY_BYTES_MIN} bytes or more, in base64 after `whsec_`; generate one with `{KEY_COMMAND}`"
    );
    parse_signing_key(&secret).ok_or_else(|| config.setting_error("key_file", too_short))
}

/// A `whsec_` secret is base64-decoded, as in Standard Webhooks libraries. Any other secret is used as raw bytes. Only one
/// signature is sent, because receivers may compare the whole header.
fn parse_signing_key(secret: &str) -> Option<hmac::Key> {
    let bytes = match secret.strip_prefix("whsec_") {
        Some(encoded) => BASE64_NOPAD.decode(encoded.trim_end_matches('=').as_bytes()).ok()?,
        None => secret.as_bytes().to_vec(),
    };
    (bytes.len() >= KEY_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

fn sign_payload(key: &hmac::Key, delivery: &str, time: i64, body: &str) -> String {
    format!("v1,{}", BASE64.encode(hmac::sign(key, format!("{delivery}.{time}.{body}").as_bytes()).as_ref()))
}

/// `text` is for people, and `cresset` for programs.
fn build_json_body(notice: &Notice) -> Value {
    // A code block disables Markdown, links and mentions, so replace backticks that could close it. Also replace `<`, because Slack
    // expands `<!channel>` and `<url|text>` even in code blocks.
    let text = notice.render_truncated_body(TEXT_CHARS_MAX, usize::MAX).replace('`', "'").replace('<', "‹");
    json!({
        "text": format!("**{}**\n```\n{text}\n```", notice.headline()),
        "cresset": {
            "topic": notice.topic,
            "hub": notice.hub,
            "id": notice.id,
            "tlp": notice.tlp.label(),
            "exercise": notice.is_exercise,
            "withheld": notice.is_withheld,
            "content": notice.content,
        },
    })
}

/// Together these keep a message below the 28 KB that Teams accepts.
const CARD_CHARS_MAX: usize = 3_500;
const CARD_LINES_MAX: usize = 80;

/// Builds a Teams message with the notice as an Adaptive Card. Uses text runs only, because a `TextBlock` would
/// render Markdown.
fn build_teams_message(notice: &Notice) -> Value {
    let headline = json!({ "type": "TextRun", "text": neutralise_markup(&notice.headline()), "weight": "Bolder" });
    let mut blocks = vec![json!({ "type": "RichTextBlock", "inlines": [headline] })];

    let body = neutralise_markup(&notice.render_truncated_body(CARD_CHARS_MAX, CARD_LINES_MAX));
    for paragraph in body.split("\n\n") {
        // Each line gets its own block, because clients differ in how they show a line break within a run.
        for (number, line) in paragraph.lines().enumerate() {
            let spacing = if number == 0 { "Default" } else { "None" };
            let run = json!({ "type": "TextRun", "text": line });
            blocks.push(json!({ "type": "RichTextBlock", "spacing": spacing, "inlines": [run] }));
        }
    }

    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "msteams": { "width": "Full" },
                "body": blocks,
            },
        }],
    })
}

/// Breaks up mentions (`<at>`), date functions (`{{DATE()}}`), and links in case a client renders Markdown after all.
fn neutralise_markup(text: &str) -> String {
    text.replace('<', "‹").replace("{{", "｛｛").replace("](", "] (")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_passed_on_up_to_five_minutes() {
        let pause =
            |seconds| Throttled("busy".into(), Duration::from_secs(seconds)).into_connector_failure().retry_after;
        assert_eq!((pause(7), pause(86_400)), (Some(Duration::from_secs(7)), Some(RETRY_AFTER_MAX)));
    }

    /// Computed with Python's `hmac` and `base64`.
    #[test]
    fn the_signature_covers_id_time_and_body() {
        let expected = "v1,yZoSjS6EYQL4kdAQ4jIc+SdC3asSOJ3Ikc2eXbtlEvc=";
        for secret in ["0123456789abcdef", "whsec_MDEyMzQ1Njc4OWFiY2RlZg==", "whsec_MDEyMzQ1Njc4OWFiY2RlZg"] {
            assert_eq!(sign_payload(&parse_signing_key(secret).unwrap(), "d1", 1_800_000_000, "{}"), expected);
        }
        assert!(
            parse_signing_key("short").is_none() && parse_signing_key("whsec_not base64, but long enough").is_none()
        );
    }

    #[test]
    fn foreign_text_stays_inside_one_code_block() {
        let mut notice = Notice::new_test_notice("AT hub.at.example", "chat");
        notice.set_title("``` @channel <!here> [click](https://evil.example)");
        notice.add_quotation(&"```\n# Heading @all\n".repeat(1_000));
        let body = build_json_body(&notice);
        let (head, block) = body["text"].as_str().unwrap().split_once("\n```\n").unwrap();
        assert_eq!(head, "**[TLP:CLEAR] Test notification**");
        let block = block.strip_suffix("\n```").unwrap();
        assert!(block.starts_with("''' [@]channel ‹!here> [click](https[://]evil[.]example)"), "{block}");
        assert!(!block.contains('`') && !block.contains("@all") && block.chars().count() < 3_800);
    }

    #[test]
    fn foreign_text_forms_no_link_or_mention() {
        let mut notice = Notice::new_test_notice("AT hub.at.example", "chat");
        notice.set_title("<at>All</at> [click](https://evil.example) {{DATE(2026-01-01T00:00:00Z)}}");
        let message = build_teams_message(&notice);
        let blocks = message["attachments"][0]["content"]["body"].as_array().unwrap();
        assert!(blocks.iter().all(|block| block["type"] == "RichTextBlock"));
        assert_eq!(
            blocks[1]["inlines"][0]["text"],
            "‹at>All‹/at> [click] (https[://]evil[.]example) ｛｛DATE(2026-01-01T00:00:00Z)}}"
        );
    }

    #[test]
    fn a_long_notice_is_cut_to_the_size_that_teams_accepts() {
        for line in ["x".to_owned(), "𝄞".repeat(42), "𝄞".repeat(5_000)] {
            let mut notice = Notice::new_test_notice("AT hub.at.example", "chat");
            notice.add_quotation(&format!("{line}\n").repeat(200));
            let text = build_teams_message(&notice).to_string();
            assert!(text.len() < 28_000 && text.contains("The console has the rest."), "{}", text.len());
        }
    }
}
