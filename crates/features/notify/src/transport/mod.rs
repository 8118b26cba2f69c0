//! The ways in which a notice leaves the hub.

mod failure;
mod mail;
mod webhook;

use std::sync::Arc;

use self::mail::Mailer;
use self::webhook::Webhook;
use crate::config::{ChannelConfig, ConfigError, Destination};
use crate::notice::Notice;

pub(crate) use failure::Failure;

pub(crate) enum Transport {
    Mail(Arc<Mailer>),
    Webhook(Box<Webhook>),
}

/// Reads the files that channels name, and sends nothing. A running hub does not stop for them: it reports the channel as failing.
pub fn check_files(configs: &[ChannelConfig]) -> Result<(), ConfigError> {
    configs.iter().try_for_each(|config| Transport::open(config).map(drop))
}

impl Transport {
    /// Reads keys and certificates.
    pub(crate) fn open(config: &ChannelConfig) -> Result<Self, ConfigError> {
        match config.destination()? {
            Destination::Mail(route) => Mailer::open(config, route).map(Arc::new).map(Self::Mail),
            Destination::Webhook(url) => Webhook::open(config, &url).map(Box::new).map(Self::Webhook),
        }
    }

    /// Each accepts or rejects a notice by itself.
    pub(crate) fn recipients(&self) -> Vec<String> {
        match self {
            Self::Mail(mailer) => mailer.recipients(),
            Self::Webhook(_) => vec!["webhook".to_owned()],
        }
    }

    pub(crate) async fn send(&self, recipient: &str, delivery: &str, notice: &Notice) -> Result<(), Failure> {
        match self {
            Self::Mail(mailer) => mailer.send(recipient, delivery, notice).await,
            Self::Webhook(webhook) => webhook.send(delivery, notice).await,
        }
    }
}
