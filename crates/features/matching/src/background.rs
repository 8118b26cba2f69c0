//! Background tasks that update this hub's offer (its set of hashed values), process messages and destroy expired data.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use cresset_gateway::connector::{self, Connector, ConnectorFailure, StepProgress, StepTrigger};
use cresset_gateway::work::WorkSource;
use cresset_gateway::{HubFeature, NavEntry, TargetStatus};
use cresset_hub::access::Query;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_interop::matching::MATCH_MEDIA_TYPE;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_tasks::block_in_place;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::records::{KEPT_S, QuotaUsage, ReceivedQueryRecord, SentQuery, to_delete_change};
use crate::service::{MatchingService, is_of_kind};
use crate::{control, pages};

const FEED_PAGE: usize = 1_024;
/// How often expired secrets and records are destroyed.
const SWEEP_EVERY_S: u64 = 300;

/// Unprocessed messages. Kept in memory only: after a restart, all messages of the last two days are checked again.
#[derive(Default)]
pub(crate) struct Inbox {
    cursor: Option<String>,
    waiting: BTreeSet<ObjectUuid>,
    last_sweep: Option<u64>,
}

/// The tasks run separately, so that building a large offer does not delay answers.
enum MatchingTask {
    Offer(Arc<MatchingService>),
    Messages(Arc<MatchingService>, Inbox),
}

impl Connector for MatchingTask {
    async fn run_sync_step(&mut self, trigger: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        match self {
            Self::Offer(matching) => match block_in_place(|| matching.refresh_or_destroy_offer(false)) {
                Ok(offered) => {
                    matching.offer_health.set_item_problem(offered.and_then(|it| matching.find_offer_problem(&it)))
                }
                Err(_) if matching.stop.is_cancelled() => {}
                Err(error) => return Err(error.into()),
            },
            Self::Messages(matching, inbox) => {
                block_in_place(|| matching.purge_expired_and_process_inbox(inbox, trigger == StepTrigger::Schedule))?;
            }
        }
        Ok(StepProgress::Idle)
    }
}

impl HubFeature for MatchingService {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        let mut targets = Vec::new();
        if self.config.is_some() {
            targets.push(self.offer_health.status());
        }
        if self.is_participant(&self.hub.id()) {
            targets.push(self.message_health.status());
        }
        targets
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self)
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::MATCHING]
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn work_sources(self: Arc<Self>) -> Vec<Arc<dyn WorkSource>> {
        vec![self]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let tasks = vec![
                (self.offer_health.clone(), MatchingTask::Offer(self.clone())),
                (self.message_health.clone(), MatchingTask::Messages(self.clone(), Inbox::default())),
            ];
            let waking = async {
                stop.run_until_cancelled(self.wake_on_changes()).await;
                self.stop.cancel();
            };
            tokio::join!(connector::run_connectors_until_stopped(tasks, stop.clone()), waking);
        })
    }
}

impl GatewayData for MatchingService {
    fn tables(&self) -> &'static [Table] {
        &[Table::MatchingSecrets]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        for query in self.records.load_with_prefix::<SentQuery>("")? {
            let Some(question) = self.load_plaintext(&query)? else { continue };
            let contains_needle = needle.is_in_text(&question.reason)
                || question.values.iter().any(|value| needle.is_in_text(&value.text));
            let kind = "match query".to_owned();
            let item = SubjectDataItem { kind, id: query.id.clone(), object: None, keeps_rest: false };
            if contains_needle && visit(item)? {
                let _asking = self.asking.lock();
                self.destroy_query(&query)?;
            }
        }
        Ok(())
    }
}

impl MatchingService {
    async fn wake_on_changes(&self) {
        let mut commits = self.access.subscribe_to_commits();
        let mut members = self.publisher.membership().subscribe();
        loop {
            // Neither channel can close, because this service owns both senders.
            tokio::select! {
                _ = commits.changed() => {
                    if self.is_participant(&self.hub.id()) {
                        self.message_health.wake();
                    }
                }
                _ = members.changed() => self.offer_health.wake(),
            }
        }
    }

    /// Processes new messages. Postponed messages are retried if `retry_postponed` is set or any new message has arrived.
    pub(crate) fn purge_expired_and_process_inbox(
        &self,
        inbox: &mut Inbox,
        retry_postponed: bool,
    ) -> Result<(), ServiceError> {
        let now = self.hub.confirmed_now().0;
        if inbox.last_sweep.is_none_or(|swept| now.abs_diff(swept) >= SWEEP_EVERY_S) {
            self.destroy_expired_data(now)?;
            inbox.last_sweep = Some(now);
        }

        // Without a cursor, all messages are listed again once this hub takes part.
        if !self.is_participant(&self.hub.id()) {
            inbox.cursor = None;
            return Ok(());
        }
        let has_new_messages = self.collect_new_messages(inbox)?;
        if has_new_messages || retry_postponed {
            self.process_waiting_messages(inbox);
        }
        Ok(())
    }

    /// Processes each message, which stays in the inbox until it is finished. One that fails does not hold up the others.
    fn process_waiting_messages(&self, inbox: &mut Inbox) {
        let mut problem = None;
        inbox.waiting.retain(|id| {
            if self.stop.is_cancelled() {
                return true;
            }
            match self.dispatch_query_or_reply(id) {
                Ok(is_finished) => !is_finished,
                Err(error) => {
                    problem = Some(error.problem());
                    true
                }
            }
        });

        self.message_health.set_item_problem(problem);
        self.message_health.set_backlog(inbox.waiting.len() as u64);
    }

    /// Adds new messages to the inbox and returns whether there were any.
    fn collect_new_messages(&self, inbox: &mut Inbox) -> Result<bool, ServiceError> {
        let Some(cursor) = inbox.cursor.clone() else {
            let head = self.access.encode_cursor(self.access.feed_head()?)?;
            for handle in self.message_reader().scan_candidates(&Query::default()) {
                inbox.waiting.insert(handle?.object.uuid);
            }
            inbox.cursor = Some(head);
            return Ok(true);
        };

        let mut has_any = false;
        for page in self.access.resume_feed(&cursor, FEED_PAGE)? {
            let page = page?;
            let objects = page.objects_in_formats(&[MATCH_MEDIA_TYPE]);
            has_any |= !objects.is_empty();
            inbox.waiting.extend(objects);
            inbox.cursor = Some(self.access.encode_cursor(page.next)?);
        }
        Ok(has_any)
    }

    /// Returns whether the message is fully processed.
    fn dispatch_query_or_reply(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        match self.message_reader().current_handle(id)?.filter(|handle| handle.origin != self.hub.id()) {
            Some(handle) if is_of_kind(&handle, "query") => self.reply_to_query_if_due(&handle),
            // Offers are only opened when an answer refers to them.
            Some(handle) if !is_of_kind(&handle, "offer") => self.evaluate_and_record_reply(&handle),
            _ => Ok(true),
        }
    }

    fn destroy_expired_data(&self, now: u64) -> Result<(), ServiceError> {
        self.secrets.destroy_expired(now)?;

        let _asking = self.asking.lock();
        let is_old = |at: u64| at.saturating_add(KEPT_S) <= now;
        let sent: Vec<SentQuery> = self.records.load_with_prefix("")?;
        let received: Vec<ReceivedQueryRecord> = self.records.load_with_prefix("")?;
        let usage: Vec<QuotaUsage> = self.records.load_with_prefix("")?;

        let mut changes = Vec::from_iter(sent.iter().filter(|query| is_old(query.at)).map(to_delete_change));
        changes.extend(received.iter().filter(|query| is_old(query.at)).map(to_delete_change));
        changes.extend(
            usage.iter().filter(|usage| is_old(usage.day.saturating_mul(SECONDS_PER_DAY))).map(to_delete_change),
        );
        self.records.commit_changes(changes)
    }
}
