//! Webhooks with a body for Mattermost or Teams, signed according to the Standard Webhooks specification.

use std::path::Path;
use std::time::Duration;

use aws_lc_rs::hmac;
use axum::http::{Method, StatusCode};
use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{OutboundClient, OutboundError, read_secret};
use data_encoding::{BASE64, BASE64_NOPAD};
use serde_json::{Value, json};
use url::Url;

use super::failure::DeliveryError;
use super::failure::DeliveryError::{Rejected, Throttled, Unavailable};
use crate::config::{ChannelConfig, ConfigError, KEY_COMMAND, WebhookFormat};
use crate::notice::Notice;

const TIMEOUT: Duration = Duration::from_secs(30);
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
    pub(super) fn with_config(config: &ChannelConfig, url: &Url) -> Result<Self, ConfigError> {
        // Errors quote the server's address, so the secret path is kept out of it.
        let remote = OutboundClient::new_allowing_loopback_http(&url.origin().ascii_serialization(), &config.egress());
        let remote = remote.map_err(|error| match error {
            OutboundError::Authority(_) | OutboundError::NoAuthorities => config.unusable_setting_error("ca", &error),
            OutboundError::Identity(..) | OutboundError::IncompleteIdentity => {
                config.unusable_setting_error("certificate", &error)
            }
            OutboundError::Proxy(_) => config.unusable_setting_error("proxy", &error),
            _ => config.unusable_setting_error("url", &error),
        })?;

        let key = config.key_file.as_deref().map(|file| read_key(config, file)).transpose()?;
        let path = url.path().strip_prefix('/').unwrap_or_default().to_owned();
        let format = config.format.unwrap_or_default();
        Ok(Self { remote, path, query: url.query().map(str::to_owned), format, key })
    }

    /// Posts a notice, signed if the channel has a key. `delivery` is the same in every attempt, so that the
    /// receiver can drop repeats.
    pub(super) async fn send(&self, delivery: &str, notice: &Notice) -> Result<(), DeliveryError> {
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
            .timeout(TIMEOUT)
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
