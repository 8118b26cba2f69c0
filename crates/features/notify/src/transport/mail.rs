//! Plain-text mail by SMTP, with a password or a token from the client credentials grant (RFC 6749 section 4.4).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::outbound::{EgressSettings, OutboundClient, OutboundError, read_secret};
use cresset_hub::text::escape_untrusted;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::SECONDS_PER_DAY;
use lettre::address::Envelope;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use lettre::transport::smtp::client::{CertificateStore, Identity, SmtpConnection, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;

use super::failure::DeliveryError;
use super::failure::DeliveryError::{Rejected, Unavailable};
use crate::config::{ChannelConfig, ConfigError, MailRoute, SmtpSecurity};
use crate::notice::Notice;

/// Timeout for connecting to the mail server, and for each SMTP reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const SESSION_TIMEOUT: Duration = Duration::from_secs(120);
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
    pub(super) fn open(config: &ChannelConfig, route: MailRoute) -> Result<Self, ConfigError> {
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
        let tls = tls.map_err(|error| match error {
            OutboundError::Identity(..) | OutboundError::IncompleteIdentity => {
                config.unusable_setting_error("certificate", &error)
            }
            _ => config.unusable_setting_error("ca", &error),
        })?;
        Ok(Self { route, egress, tls, login })
    }

    pub(super) fn recipients(&self) -> Vec<String> {
        self.route.to.iter().map(|mailbox| mailbox.email.to_string()).collect()
    }

    /// Mails a notice to one recipient. Each gets its own SMTP session, so that an unknown mailbox does not block
    /// the others.
    ///
    /// `delivery` identifies the notice, and is the same in every attempt. `Rejected` concerns only this mail,
    /// while `Unavailable` means that the server cannot be used at the moment.
    pub(super) async fn send(
        self: &Arc<Self>,
        recipient: &str,
        delivery: &str,
        notice: &Notice,
    ) -> Result<(), DeliveryError> {
        // Resolve the server's name, keeping only the addresses that the hub is allowed to connect to.
        let Self { route, egress, .. } = &**self;
        let mut addresses = egress.allow_list.resolve_allowed_addresses(&route.host, route.port).await?;
        if route.security == SmtpSecurity::None {
            // Unencrypted mail must not leave this machine, whatever the name resolves to.
            addresses.retain(|address| address.ip().is_loopback());
        }

        let Some(message) = self.build_message(recipient, delivery, notice) else {
            return Err(Rejected(format!("cannot compose a mail to {recipient}")));
        };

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
        let recipient = recipient.to_owned();
        let session = cresset_tasks::spawn_blocking(move || {
            send_mail_and_close(mailer.connect_and_authenticate(&addresses, login)?, &message, &recipient)
        });

        // Three things can fail, in this order: the time limit, the thread, and the session itself.
        let outcome = tokio::time::timeout(SESSION_TIMEOUT, session).await.map_err(|_| OutboundError::Timeout)?;
        outcome.map_err(|error| Unavailable(error.to_string()))?
    }

    fn build_message(&self, recipient: &str, delivery: &str, notice: &Notice) -> Option<Message> {
        let MailRoute { from, to, .. } = &self.route;
        let envelope = Envelope::new(Some(from.email.clone()), vec![recipient.parse::<Address>().ok()?]).ok()?;

        // RFC 3834: out-of-office replies are not wanted.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let builder = Message::builder()
            .from(from.clone())
            .envelope(envelope)
            .subject(notice.subject())
            .message_id(Some(format!("<{delivery}@{}>", from.email.domain())))
            .header(ContentType::TEXT_PLAIN)
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("MIME-Version"), "1.0".to_owned()))
            .raw_header(automatic);

        let body = format!("{}\n\n{}\n\n-- \nCresset at {}\n", notice.headline(), notice.render_body(), notice.hub);
        let to = match &notice.to {
            Some(own) => vec![Mailbox::new(None, own.parse().ok()?)],
            None => to.clone(),
        };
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

/// Sends one mail over an open session, and closes that. Blocks.
fn send_mail_and_close(
    mut connection: SmtpConnection,
    message: &Message,
    recipient: &str,
) -> Result<(), DeliveryError> {
    connection.send(message.envelope(), &message.formatted()).map_err(|error| match error.status() {
        Some(_) => Rejected(format!("the mail server rejects mail to {recipient}: {}", format_smtp_error(&error))),
        None => {
            Unavailable(format!("the connection to the mail server was interrupted: {}", format_smtp_error(&error)))
        }
    })?;

    // The server has accepted the mail, so its reply to QUIT does not matter.
    connection.abort();
    Ok(())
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
    let code = error.status().map(|code| format!("{code} ")).unwrap_or_default();
    code + &escape_untrusted(&cause.chars().take(QUOTE_CHARS_MAX).collect::<String>())
}

const TIMEOUT: Duration = Duration::from_secs(30);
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

        let failed = |reason: String| DeliveryError::Unavailable(format!("`token_url` gives no token: {reason}"));
        let (token, lifetime_s) = self.fetch_token().await.map_err(failed)?;
        let renewal = now + Duration::from_secs(lifetime_s.min(LIFETIME_MAX_S).saturating_sub(RENEWAL_MARGIN_S));
        *self.current.lock() = Some((token.clone(), renewal));
        Ok(token)
    }

    /// Returns a new token with its lifetime in seconds, which is 0 if the server states none.
    async fn fetch_token(&self) -> Result<(String, u64), String> {
        let request =
            self.remote.build_post_request().timeout(TIMEOUT).header("accept", "application/json").form(&self.form);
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
