//! The hub as a client of national MISP servers: it takes in what their own organisations publish, and gives them what policy lets its
//! own organisation see.
//!
//! Several hubs, each with a MISP, and links between those make rings. Two rules bring everything to rest there
//! (`docs/decisions/0170-an-event-has-one-home.md`):
//! 1. A hub publishes the events of organisations that are at home on its MISP, and of no others.
//! 2. Over one link an event goes one way for good: what came from a server is never given to it, and what was given is never published for it.

mod book;
mod feed;
mod held;
mod members;
mod missing;
mod onward;
mod patience;
mod pull;
mod push;
mod recall;
mod server;
mod settings;
mod sightings;
mod source;
mod stored;
mod update;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex as StdMutex, PoisonError};
use std::time::Duration;

use cresset_hub::error::ServiceError;
use thiserror::Error;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::account::{Account, Organisation};
use super::contributions::ContributionError;
use super::{Side, host};
use crate::api::misp::{MispRun, MispServer, MispStatus, MispTest};
use crate::outbound::OutboundError;
use book::Book;
use settings::{Kind, Settings};
use source::Source;

pub(crate) use settings::{FeedSettings, MispSettings};

/// Events that one answer names.
const EVENTS_SHOWN_MAX: usize = 1_000;

/// Every configured server.
pub(crate) struct Links(BTreeMap<String, Arc<Link>>);

/// One server, and what this hub knows of it.
pub(crate) struct Link {
    settings: Settings,
    side: Arc<Side>,
    /// As what the server reads here: a system of the hub's own organisation.
    account: Account,
    /// Held by whoever exchanges events with it.
    book: Mutex<Option<Book>>,
    last: StdMutex<Option<MispRun>>,
}

/// Which way events go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// From the server to this hub.
    Pull,
    /// From this hub to the server.
    Push,
    /// Likewise, and only what concerns events that the server has from this hub.
    Update,
}

impl Links {
    pub(crate) fn new(servers: &[MispSettings], feeds: &[FeedSettings], side: &Arc<Side>) -> Self {
        let all = servers.iter().map(Settings::from).chain(feeds.iter().map(Settings::from));
        Self(all.map(|settings| (settings.name.clone(), Arc::new(Link::new(settings, side.clone())))).collect())
    }

    /// Exchanges events as often as configured, until this is dropped.
    pub(crate) async fn run(&self) {
        let mut links: JoinSet<()> = self.0.values().map(|link| link.clone().keep_up()).collect();
        while links.join_next().await.is_some() {}
        // Where nothing goes by the clock.
        std::future::pending().await
    }

    /// All servers.
    pub(crate) fn list(&self) -> Vec<MispServer> {
        self.0.values().map(|link| link.line()).collect()
    }

    /// The server of a name.
    pub(crate) fn find(&self, name: &str) -> Result<&Arc<Link>, ServiceError> {
        self.0.get(name).ok_or_else(|| {
            ServiceError::not_found_text(format!("no [[misp]] is called `{name}`"))
                .hint("`cresset misp list` shows them")
        })
    }
}

impl Link {
    fn new(settings: Settings, side: Arc<Side>) -> Self {
        let host = host(&side.parts);
        let organisation = Organisation { uuid: host.uuid, name: host.name, sector: None, public_body: true };
        let account = Account::of_link(&settings.id, organisation);
        Self { settings, side, account, book: Mutex::default(), last: StdMutex::default() }
    }

    async fn keep_up(self: Arc<Self>) {
        if self.settings.every == 0 {
            return;
        }
        // The first round is at once: a hub that was away has something to catch up with.
        let mut rounds = tokio::time::interval(Duration::from_secs(self.settings.every));
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            // Pulled first, so that what is at home there is known before anything is given.
            let pulled = if self.settings.pull { Some(self.exchange_by_clock(Direction::Pull).await) } else { None };
            let has_failed = pulled.as_ref().is_some_and(|run| run.error.is_some());
            if self.settings.kind == Kind::Feed {
                continue;
            }
            // What the server may not have any more is taken back whatever else is in the way.
            let gives = self.settings.push && !has_failed;
            let run = self.exchange_by_clock(if gives { Direction::Push } else { Direction::Update }).await;
            if has_failed || (!gives && run.events.is_empty() && run.error.is_none()) {
                // That is what somebody wants to read of.
                self.remember(pulled);
            }
        }
    }

    /// Nobody waits for the answer: what went wrong is written into the log.
    async fn exchange_by_clock(self: &Arc<Self>, direction: Direction) -> MispRun {
        let run = self.run_exchange(direction, false).await;
        if let Some(error) = &run.error {
            tracing::warn!(server = self.settings.name, ?direction, error, "no events exchanged with a MISP server");
        }
        run
    }

    /// Exchanges events now, and tries again what the server stored incompletely.
    pub(crate) async fn exchange(self: &Arc<Self>, direction: Direction) -> MispRun {
        self.run_exchange(direction, true).await
    }

    /// Only a command `retries`: each attempt makes the server alert its users.
    async fn run_exchange(self: &Arc<Self>, direction: Direction, retries: bool) -> MispRun {
        let mut held = self.book.lock().await;
        let (mut dealt, sightings, error) = match self.open_book(&mut held) {
            Ok(book) => {
                let outcome = match direction {
                    Direction::Pull => pull::run(self, book).await,
                    Direction::Push => push::run(self, book, true, retries).await,
                    Direction::Update => push::run(self, book, false, retries).await,
                };
                (book.take_changed(), book.take_sightings(), outcome.err())
            }
            Err(fault) => (Vec::new(), 0, Some(fault)),
        };
        let mut outcomes = BTreeMap::<String, usize>::new();
        dealt.iter().for_each(|event| *outcomes.entry(event.outcome.clone()).or_default() += 1);
        dealt.truncate(EVENTS_SHOWN_MAX);
        let (error, hint) = words(error.as_ref());
        let run = MispRun {
            direction: if direction == Direction::Pull { "pull" } else { "push" }.to_owned(),
            finished: self.side.parts.log.now().0,
            outcomes,
            events: dealt,
            sightings,
            error,
            hint,
        };
        self.remember(Some(run.clone()));
        run
    }

    fn remember(&self, run: Option<MispRun>) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = run;
    }

    /// What became of each event, and of the last exchange.
    pub(crate) fn status(&self) -> Result<MispStatus, ServiceError> {
        // As it is kept: a first exchange takes a while, and holds the other copy.
        let book = Book::open(self.side.parts.store.clone(), &self.settings.id)?;
        let (outcomes, mut events) = (book.outcomes(), book.noteworthy());
        events.truncate(EVENTS_SHOWN_MAX);
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(MispStatus { server: self.line(), outcomes, events, last })
    }

    /// Whether the server answers, what its key may do there, and whom it tells.
    pub(crate) async fn test(&self) -> MispTest {
        let found = self.look().await;
        let (error, hint) = words(found.as_ref().err());
        let (version, warnings) = found.unwrap_or_default();
        MispTest { server: self.line(), version, warnings, error, hint }
    }

    /// The server's version, and what should be better.
    async fn look(&self) -> Result<(String, Vec<String>), LinkError> {
        let server = match Source::connect(&self.settings)? {
            Source::Server(server) => server,
            Source::Feed(feed) => {
                let events = feed.index(None).await?.map_or(0, |index| index.events.len());
                return Ok((format!("a feed of {events} events"), Vec::new()));
            }
        };
        let version = server.version().await?;
        let mut warnings = Vec::new();
        if self.settings.push && !version.takes_others {
            warnings.push(LinkError::NoSync.to_string().replace("\nhint", ""));
        }
        if self.settings.push {
            match server.missing_permissions().await {
                Ok(missing) if missing.is_empty() => {}
                Ok(missing) => warnings.push(format!(
                    "the role of this key lacks {}: the server drops labels or events; use the role `Sync user`",
                    missing.join(", ")
                )),
                Err(error) => warnings.push(format!("the role of this key cannot be checked: {error}")),
            }
        }
        match server.local_organisations().await {
            Ok(organisations) if organisations.is_empty() && self.settings.organisations.is_empty() => {
                warnings.push("no organisation is at home there: none of its events is published".to_owned());
            }
            Ok(_) => {}
            Err(error) => {
                warnings.push(format!("{error}; name the organisations whose events are yours in `organisations`"))
            }
        }
        warnings.extend(onward::warnings(&server).await);
        Ok((format!("MISP {}", version.version), warnings))
    }

    fn line(&self) -> MispServer {
        let settings = &self.settings;
        let (name, url) = (settings.name.clone(), settings.url.clone());
        MispServer { name, url, pull: settings.pull, push: settings.push, every_s: settings.every }
    }

    fn open_book<'b>(&self, held: &'b mut Option<Book>) -> Result<&'b mut Book, LinkError> {
        match held {
            Some(book) => Ok(book),
            None => Ok(held.insert(Book::open(self.side.parts.store.clone(), &self.settings.id)?)),
        }
    }
}

/// The first line of an error: what is kept beside an event.
fn reason(error: &LinkError) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

/// The words of an error, and its hint apart.
fn words(error: Option<&LinkError>) -> (Option<String>, Option<String>) {
    let Some(text) = error.map(ToString::to_string) else { return (None, None) };
    match text.split_once("\nhint: ") {
        Some((message, hint)) => (Some(message.to_owned()), Some(hint.to_owned())),
        None => (Some(text), None),
    }
}

/// Why an exchange ended early. What was done is done; the next one goes on from there.
#[derive(Debug, Error)]
pub(crate) enum LinkError {
    /// No answer.
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    /// The file with the key.
    #[error("`{}` holds no API key", .0.display())]
    Key(std::path::PathBuf),
    /// A feed takes nothing.
    #[error("this is a feed: nothing can be given to it")]
    NoServer,
    /// The server says no.
    #[error("the server answers {status} to {what}: {message}")]
    Refused {
        /// Its status.
        status: u16,
        /// What was asked.
        what: &'static str,
        /// Its words.
        message: String,
    },
    /// An answer that no MISP gives.
    #[error("the server answers {0} with something that this hub cannot read")]
    Unreadable(&'static str),
    /// The key may not hand in events of others.
    #[error(
        "this key cannot push events of others\nhint: give its user the role `Sync user` on the server, or set `push = false`"
    )]
    NoSync,
    /// The store.
    #[error(transparent)]
    Store(#[from] cresset_provenance::StoreError),
    /// What accounts handed in cannot be looked up.
    #[error(transparent)]
    Contributions(#[from] ContributionError),
    /// This hub cannot publish at the moment.
    #[error("this hub publishes nothing at the moment: {0}")]
    Paused(String),
    /// An account writes at the same time.
    #[error("somebody is changing this event")]
    Changing,
    /// Work on another thread ended.
    #[error("the work stopped")]
    Stopped,
}

#[cfg(test)]
mod tests;
