//! Mail and webhook transports.

mod failure;
mod mail;
mod webhook;

use std::sync::Arc;

use self::mail::Mailer;
use self::webhook::Webhook;
use crate::config::{ChannelConfig, ConfigError, Destination};
use crate::notice::Notice;

pub(crate) use failure::DeliveryError;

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
