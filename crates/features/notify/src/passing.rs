//! Passes a warning on to the constituents that it concerns, through the channels with the topic `concerns`.

use std::sync::Arc;

use cresset_constituents::WarnedAccount;
use cresset_gateway::accounts::Account;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::StatusTone;

use crate::channel::Channel;
use crate::outbox::PassedWarning;
use crate::service::Notifier;

/// How far the current version of a warning has reached one account, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// The account may not read the warning, or why it is concerned.
    Hidden,
    /// It is on the account's page, but no channel serves the account.
    NoChannel,
    /// It is on the account's page, and can be passed on.
    NotSent,
    Queued,
    /// At this time, a server accepted a notice without the content.
    Announced(u64),
    /// At this time, a server accepted the notice.
    Accepted(u64),
}

/// How far a warning has reached one account, as the console says it.
pub struct ReachStatus {
    /// The colour of the state.
    pub tone: StatusTone,
    /// The state, such as `Not sent`.
    pub state: &'static str,
    /// What the state means, in a sentence.
    pub remark: &'static str,
    /// When a server accepted the notice.
    pub accepted: Option<u64>,
}

impl Reach {
    pub(crate) fn describe(self) -> ReachStatus {
        let (tone, state, remark, accepted) = match self {
            Self::Hidden => (StatusTone::Bad, "May not read it", "It is not on its page, and cannot be sent.", None),
            Self::NoChannel => {
                (StatusTone::Warn, "Only on its page", "It has no contact address, or no channel.", None)
            }
            Self::NotSent => (StatusTone::Idle, "Not sent", "So far it sees the warning only on its own page.", None),
            Self::Queued => (StatusTone::Info, "Queued", "No server has accepted it yet.", None),
            Self::Announced(at) => {
                (StatusTone::Warn, "Sent without content", "The label is above the channel's ceiling.", Some(at))
            }
            Self::Accepted(at) => (StatusTone::Ok, "Sent", "The server accepted it.", Some(at)),
        };
        ReachStatus { tone, state, remark, accepted }
    }
}

pub(crate) struct Recipient {
    pub(crate) warned: WarnedAccount,
    pub(crate) reach: Reach,
    /// What passing on would queue, each with the position of its channel.
    unsent: Vec<(usize, PassedWarning)>,
}

impl Recipient {
    pub(crate) fn has_unsent_notice(&self) -> bool {
        !self.unsent.is_empty()
    }
}

impl Notifier {
    /// How far the current version of a warning has reached an account that it concerns. Blocking.
    pub fn describe_reach(&self, account: &Account, id: &ObjectUuid) -> Result<ReachStatus, ServiceError> {
        Ok(self.find_reach(&self.current_channels(), account, id, &mut Vec::new())?.describe())
    }

    /// The constituents that a warning concerns by what `reader` sees. `None` if it is hidden or TLP:RED. Blocking.
    pub(crate) fn list_recipients(
        &self,
        reader: &Reader<'_>,
        id: &ObjectUuid,
    ) -> Result<Option<Vec<Recipient>>, ServiceError> {
        let Some(concerned) = self.concerns.find_warned_accounts(reader, id)? else { return Ok(None) };
        let channels = self.current_channels();

        let mut recipients = Vec::new();
        for warned in concerned {
            let mut unsent = Vec::new();
            let reach = self.find_reach(&channels, &warned.account, id, &mut unsent)?;
            recipients.push(Recipient { warned, reach, unsent });
        }
        Ok(Some(recipients))
    }

    /// Queues the warning for each recipient and channel that does not have this version yet. Returns the number of
    /// accounts, or `None` like [`Self::list_recipients`]. Blocking.
    pub(crate) fn pass_on(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<usize>, ServiceError> {
        let _passing = self.passing.lock();
        let Some(recipients) = self.list_recipients(reader, id)? else { return Ok(None) };

        for (position, channel) in self.current_channels().iter().enumerate() {
            let unsent = recipients.iter().flat_map(|recipient| &recipient.unsent).filter(|(at, _)| *at == position);
            let (items, rows): (Vec<_>, Vec<_>) = unsent.map(|(_, passed)| passed.clone().into_item_and_row()).unzip();
            if !items.is_empty() {
                channel.outbox.enqueue_with_state(items, rows)?;
            }
        }
        Ok(Some(recipients.iter().filter(|recipient| recipient.has_unsent_notice()).count()))
    }

    /// The furthest that any channel has got. Adds a notice to `unsent` for each channel that serves the account and has none.
    fn find_reach(
        &self,
        channels: &[Arc<Channel>],
        account: &Account,
        id: &ObjectUuid,
        unsent: &mut Vec<(usize, PassedWarning)>,
    ) -> Result<Reach, ServiceError> {
        let Some(entry) = self.concerns.find_warning_entry(account, id)? else { return Ok(Reach::Hidden) };

        let mut furthest = Reach::NoChannel;
        for (position, channel) in channels.iter().enumerate() {
            let notice = PassedWarning::new(&entry, account.id.to_string(), channel.sources.hub.now().0);
            let reach = match channel.outbox.load_state::<PassedWarning>(&notice.row_name())? {
                Some(PassedWarning { accepted: Some(at), is_withheld: false, .. }) => Reach::Accepted(at),
                Some(PassedWarning { accepted: Some(at), .. }) => {
                    // The channel's ceiling may have been raised since.
                    let can_send_content = entry.tlp <= channel.config.ceiling;
                    if can_send_content && channel.config.serves(account) {
                        unsent.push((position, notice));
                    }
                    Reach::Announced(at)
                }
                Some(_) => Reach::Queued,
                None if channel.config.serves(account) => {
                    // An all-clear goes by itself, and only to those who were told.
                    unsent.extend((!entry.cleared).then_some((position, notice)));
                    Reach::NotSent
                }
                None => Reach::NoChannel,
            };
            furthest = furthest.max(reach);
        }
        Ok(furthest)
    }

    fn current_channels(&self) -> Vec<Arc<Channel>> {
        self.channels.iter().map(|slot| slot.current()).collect()
    }
}
