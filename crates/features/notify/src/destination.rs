//! Where a channel sends what concerns one constituent.

use cresset_gateway::accounts::Account;
use cresset_protocol::ids::SECONDS_PER_DAY;

use crate::config::{ChannelConfig, NotificationTopic};

/// Undelivered notices for contact addresses expire, because some of the thousands of addresses are always invalid.
const AGE_MAX_S: u64 = 7 * SECONDS_PER_DAY;

pub(crate) enum Destination {
    /// The channel serves this one account, and has its own recipients.
    ChannelRecipients,
    /// The channel serves all accounts, each at its contact address.
    ContactAddress(String),
}

/// `None` if the channel does not serve the account. The configuration may change while a notice waits, so ask again before
/// sending it.
pub(crate) fn find_destination(config: &ChannelConfig, account: &Account) -> Option<Destination> {
    if !config.is_subscribed_to(NotificationTopic::Concerns) {
        return None;
    }
    match &config.account {
        Some(only) => (*only == account.id.to_string()).then_some(Destination::ChannelRecipients),
        None => account.email.clone().map(Destination::ContactAddress),
    }
}

impl Destination {
    /// Whether to give up on a notice that was queued at `since`.
    pub(crate) fn has_expired(&self, since: u64, now: u64) -> bool {
        matches!(self, Self::ContactAddress(_)) && now.saturating_sub(since) > AGE_MAX_S
    }

    /// The address that replaces the channel's recipients, if any.
    pub(crate) fn into_address(self) -> Option<String> {
        match self {
            Self::ChannelRecipients => None,
            Self::ContactAddress(address) => Some(address),
        }
    }
}
