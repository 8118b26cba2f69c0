//! Erases a data subject's value from watch lists that were edited at run time.

use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;

use crate::config::SubscriptionOverride;
use crate::{NotificationTopic, Notifier, SubscribeError};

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
