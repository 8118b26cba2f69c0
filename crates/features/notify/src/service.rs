//! The notification channels of a hub, and the erasure of a data subject's value from their watch lists.

use std::sync::Arc;
use std::time::Duration;

use cresset_alerts::AlertService;
use cresset_constituents::ConcernService;
use cresset_gateway::{GatewayContext, TargetStatus};
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use parking_lot::Mutex;

use crate::channel::{ChannelSlot, ChannelStatus};
use crate::config::{ChannelConfig, SubscribeError, Subscription, SubscriptionChange, SubscriptionOverride};
use crate::sources::{ChannelSourcesFactory, ConditionSource};
use crate::{NotificationTopic, sender};

/// How often overdue alerts and the hub's conditions are checked.
const STATE_PERIOD: Duration = Duration::from_secs(10);

/// All channels of a hub.
pub struct Notifier {
    pub(crate) channels: Vec<Arc<ChannelSlot>>,
    pub(crate) rows: TableRows,
    /// Subscription overrides by channel. Encrypted, because watch lists are confidential.
    pub(crate) overrides: TableRows,
    pub(crate) alerts: Arc<AlertService>,
    pub(crate) concerns: ConcernService,
    /// Locked while a warning is passed on, so that a form that is sent twice queues each notice once.
    pub(crate) passing: Mutex<()>,
}

impl Notifier {
    /// Opens channels that passed [`validate`](crate::validate). A new channel reports only future events.
    pub fn new(
        context: &GatewayContext,
        alerts: Arc<AlertService>,
        conditions: Arc<dyn ConditionSource>,
        configs: &[ChannelConfig],
    ) -> Result<Self, StoreError> {
        Self::open_with_poll_interval(context, alerts, conditions, configs, STATE_PERIOD)
    }

    pub(crate) fn open_with_poll_interval(
        context: &GatewayContext,
        alerts: Arc<AlertService>,
        conditions: Arc<dyn ConditionSource>,
        configs: &[ChannelConfig],
        state_period: Duration,
    ) -> Result<Self, StoreError> {
        let outside = configs.iter().filter(|config| config.sends_early_warnings());
        let outside = outside
            .map(|config| cresset_alerts::EarlyWarningChannel { name: config.name.clone(), ceiling: config.ceiling });
        alerts.set_early_warning_channels(outside.collect());

        let concerns = ConcernService::new(context).with_alerts(alerts.clone());
        let sources_factory =
            ChannelSourcesFactory { context: context.clone(), alerts: alerts.clone(), conditions, state_period };
        let changes = context.storage.open(Table::Subscriptions);
        let open = |config: &ChannelConfig| {
            let rows = context.storage.open(Table::Notifications).with_prefix(format!("{}/", config.name));
            ChannelSlot::open(config.clone(), sources_factory.clone(), rows, changes.clone()).map(Arc::new)
        };
        let channels = configs.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self {
            channels,
            rows: context.storage.open(Table::Notifications),
            overrides: changes,
            alerts,
            concerns,
            passing: Mutex::default(),
        })
    }

    /// The state of each channel.
    pub fn status(&self) -> Vec<ChannelStatus> {
        self.channels.iter().map(|slot| slot.current().status()).collect()
    }

    /// Returns a channel's current subscription.
    pub fn subscription(&self, name: &str) -> Result<Subscription, ServiceError> {
        Ok(self.find_slot(name)?.current().config.subscription())
    }

    /// Overrides a channel's subscription until [`Self::reset_subscription`]. New topics start from now. Blocking.
    pub fn override_subscription(
        &self,
        name: &str,
        subscription: Subscription,
        by: &AccountId,
    ) -> Result<(), SubscribeError> {
        let slot = self.find_slot(name)?;
        let change = SubscriptionChange { account: by.to_string(), at: slot.current().sources.hub.now().0 };
        slot.replace_subscription(Some(SubscriptionOverride { subscription, change }))?;
        tracing::info!(channel = name, %by, "a subscription was changed");
        Ok(())
    }

    /// Restores the configured subscription. Blocking.
    pub fn reset_subscription(&self, name: &str, by: &AccountId) -> Result<(), SubscribeError> {
        self.find_slot(name)?.replace_subscription(None)?;
        tracing::info!(channel = name, %by, "a subscription was reset to the configured one");
        Ok(())
    }

    /// Sends a test message immediately, bypassing the queue. A delivery error is reported in the returned status.
    pub async fn send_test_message(&self, name: &str) -> Result<ChannelStatus, ServiceError> {
        let channel = self.find_slot(name)?.current();
        let error = sender::test_channel(&channel).await.err().map(|failure| failure.problem);
        let status = channel.status();
        Ok(ChannelStatus { target: TargetStatus { error, ..status.target }, ..status })
    }

    fn find_slot(&self, name: &str) -> Result<&Arc<ChannelSlot>, ServiceError> {
        self.channels.iter().find(|slot| slot.configured.name == name).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no [[notify]] entry is named `{name}`"))
                .with_hint("`cresset connector notify status` lists them")
        })
    }

    /// Deletes the state of removed channels, so that one that is added again does not report all events since its removal.
    pub(crate) fn purge_removed_channels(&self) -> Result<(), ServiceError> {
        let is_configured = |name: &str| self.find_slot(name).is_ok();
        let mut changed = self.overrides.list_names("")?;
        changed.retain(|name| !is_configured(name));
        self.overrides.commit_removals(changed)?;

        let mut rows = self.rows.list_names("")?;
        rows.retain(|row| !row.split_once('/').is_some_and(|(name, _)| is_configured(name)));
        Ok(self.rows.commit_removals(rows)?)
    }
}

impl GatewayData for Notifier {
    fn tables(&self) -> &'static [Table] {
        &[Table::Subscriptions]
    }

    /// Visits each stored watch list that contains `needle`, and removes the matching values if `visit` returns
    /// true.
    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        for slot in &self.channels {
            let name = &slot.configured.name;
            let Some(mut stored) = self.overrides.get_json::<SubscriptionOverride>(name)? else { continue };
            if !stored.subscription.watch.iter().any(|value| needle.is_in_text(value)) {
                continue;
            }

            let should_erase = visit(SubjectDataItem::new("watch list of channel", name, None).with_rest_kept(true))?;
            if should_erase {
                // The topic `watch` is not valid without values.
                let subscription = &mut stored.subscription;
                subscription.watch.retain(|value| !needle.is_in_text(value));
                if subscription.watch.is_empty() {
                    subscription.topics.remove(&NotificationTopic::Watch);
                }

                let result = match slot.replace_subscription(Some(stored)) {
                    // Nothing valid is left, so the configured subscription applies again.
                    Err(SubscribeError::Invalid(_)) => slot.replace_subscription(None),
                    result => result,
                };
                result.map_err(|error| ServiceError::internal(error.to_string()))?;
            }
        }
        Ok(())
    }
}
