//! Stores the catalogues and the operators' aliases, and decides whether a file may replace a catalogue.

use std::io::Read;
use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::topic::Topic;
use cresset_protocol::diagnostic::Problem;
use cresset_provenance::StoreError;
use parking_lot::Mutex;
use serde::Serialize;

use super::build::build_catalogue;
use super::catalogue::{NAMED_KINDS, ReferenceCatalogue};
use super::entity::{AliasDecision, format_topic, name_identity_key, topic_identity_key};
use super::parse::parse_catalogue_file;
use super::source::{
    AliasAction, AliasRequest, LINKS_MAX, RECORDS_MAX, ReferenceImportResponse, ReferenceSource, ReferenceSourceStatus,
    ReferenceStatus, trim_and_validate_name,
};
use crate::error::quote_input;

/// Key of a random value that changes with every write. Unlike a counter, it does not repeat after a restore.
const REVISION: &str = "revision";
const SOURCES: &str = "source/";
const ALIASES: &str = "aliases";
const SOURCES_MAX: usize = 64;
const DECISIONS_MAX: usize = 10_000;
/// A complete file that lacks more than one in so many of the loaded entries is probably an excerpt.
const REMOVED_SHARE_MAX: usize = 4;
const FORCE: &str = "download it again; if it is right, load it once with `cresset reference import FILE --force`";

/// The catalogue of the latest revision. Every feature reads it, and one copy serves them all.
static CACHE: Mutex<Option<(Vec<u8>, Arc<ReferenceCatalogue>)>> = Mutex::new(None);
static WRITING: Mutex<()> = Mutex::new(());

/// The stored catalogues. All methods block. It is cheap to create.
#[derive(Clone)]
pub struct ReferenceStore {
    hub: HubInfo,
    rows: TableRows,
}

impl ReferenceStore {
    /// Creates the store. Catalogues are loaded on first use.
    pub fn new(context: &GatewayContext) -> Self {
        Self { hub: context.hub.clone(), rows: context.storage.open(Table::Reference) }
    }

    /// Returns the current catalogue. Even a cache hit reads one row, so call this once per request.
    pub fn load_catalogue(&self) -> Result<Arc<ReferenceCatalogue>, StoreError> {
        let Some(revision) = self.rows.get(REVISION)? else { return Ok(Arc::default()) };
        let mut cache = CACHE.lock();
        if let Some((_, catalogue)) = cache.as_ref().filter(|(cached, _)| *cached == revision) {
            return Ok(catalogue.clone());
        }

        *cache = None;
        let mut sources = Vec::new();
        for name in self.rows.list_names(SOURCES)? {
            sources.extend(self.load_source(&name)?);
        }
        Ok(cache.insert((revision, Arc::new(build_catalogue(sources, self.load_alias_decisions()?)))).1.clone())
    }

    /// Imports a file, or changes nothing. A complete catalogue replaces the loaded one of its name, and a partial one is merged
    /// into it. `force` accepts a complete one that is older or much shorter.
    ///
    /// A catalogue is reference data such as MITRE ATT&CK. The response counts the entries added and removed.
    pub fn import(&self, file: impl Read, force: bool) -> Result<ReferenceImportResponse, ServiceError> {
        let file = parse_catalogue_file(file).map_err(import_refused_error)?;
        let complete = file.is_complete;

        // Compare the file with what is loaded, one import at a time.
        let _writing = WRITING.lock();
        let old = self.load_source_or_empty(&file.name)?;
        let added = file.records.keys().filter(|key| !old.records.contains_key(*key)).count();
        let removed = old.records.keys().filter(|key| complete && !file.records.contains_key(*key)).count();

        // Do not let an outdated or incomplete download replace good data.
        if complete && !force {
            reject_older_or_shrunken_catalogue(&old, &file, removed).map_err(import_refused_error)?;
        }
        let mut new = replace_or_merge_source(&old, file)?;

        // Importing the same file again changes nothing, not even the time of loading.
        if new != old {
            new.loaded = self.hub.now().0;
            self.write_row_and_renew_revision(format!("{SOURCES}{}", new.name), Some(&new))?;
        }
        let catalogue = ReferenceSourceStatus::from_source(&new);

        // Rebuild the merged catalogue now, so that no reader waits for that. Free the two large copies first.
        drop((old, new));
        self.load_catalogue()?;
        Ok(ReferenceImportResponse { catalogue, complete, added, removed })
    }

    /// Loads the catalogue `name`, or starts an empty one if there is room for another.
    fn load_source_or_empty(&self, name: &str) -> Result<ReferenceSource, ServiceError> {
        if let Some(source) = self.load_source(name)? {
            return Ok(source);
        }
        if self.rows.list_names(SOURCES)?.len() >= SOURCES_MAX {
            let problem = format!("{SOURCES_MAX} catalogues are loaded already");
            return Err(import_refused_error(Problem::hinted(
                problem,
                "remove one with `cresset reference remove NAME`",
            )));
        }
        Ok(ReferenceSource { name: name.to_owned(), ..ReferenceSource::default() })
    }

    /// Removes a catalogue.
    pub fn remove(&self, name: &str) -> Result<ReferenceStatus, ServiceError> {
        let _writing = WRITING.lock();
        if !self.rows.list_names(SOURCES)?.iter().any(|known| known == name) {
            let unknown = ServiceError::not_found_with_message(format!("no catalogue is named {}", quote_input(name)));
            return Err(unknown.with_hint("`cresset reference list` shows the names"));
        }
        self.write_row_and_renew_revision(format!("{SOURCES}{name}"), None::<&()>)?;
        Ok(self.load_catalogue()?.status())
    }

    /// Adds or rejects an alias, or takes such a decision back.
    ///
    /// An alias is another name of an entity, such as a threat actor. An operator's decisions override what the
    /// imported catalogues say. Names are compared by their normalised `key`.
    pub fn record_alias_decision(&self, request: &AliasRequest) -> Result<ReferenceStatus, ServiceError> {
        let topic = parse_topic_supporting_aliases(&request.topic)?;
        let (alias, key) = parse_alias(&topic, &request.alias)?;

        // Decisions are recorded under the entity's preferred name.
        let _writing = WRITING.lock();
        let catalogue = self.load_catalogue()?;
        reject_ambiguous_topic(&catalogue, &topic)?;
        let is_alias = catalogue.find_entity(&topic).is_some_and(|entity| entity.has_alias(&key));
        let topic = catalogue.canonical_topic(&topic);
        let mut decisions = self.load_alias_decisions()?;
        if key == topic_identity_key(&topic) {
            return Err(ServiceError::usage_error(format!("{} is its preferred name", quote_input(&alias))));
        }

        // Every action first takes back the earlier decisions that it replaces. A reset does nothing else.
        let count_before = decisions.len();
        decisions.retain(|earlier| !is_alias_decision_superseded(earlier, &catalogue, &topic, &key, request.action));
        let was_decided = decisions.len() < count_before;

        // With no earlier decision to take back, check the action against the aliases that the catalogues list.
        if !was_decided {
            check_action_has_target(request.action, &topic, &alias, is_alias)?;
        }

        if request.action != AliasAction::Reset {
            if decisions.len() >= DECISIONS_MAX {
                let full =
                    ServiceError::usage_error(format!("operators have decided on {DECISIONS_MAX} aliases already"));
                return Err(full.with_hint("put your own names into a galaxy, and import that"));
            }
            decisions.push(AliasDecision {
                topic: format_topic(&topic),
                alias,
                added: request.action == AliasAction::Add,
            });
        }

        // Save the decisions, and rebuild the merged catalogue with them.
        self.write_row_and_renew_revision(ALIASES.to_owned(), Some(&decisions))?;
        Ok(self.load_catalogue()?.status())
    }

    fn write_row_and_renew_revision(&self, key: String, value: Option<&impl Serialize>) -> Result<(), ServiceError> {
        let row = value.map(serde_json::to_vec).transpose().map_err(ServiceError::internal)?;
        let revision = uuid::Uuid::new_v4().as_bytes().to_vec();
        Ok(self.rows.commit_changes([(key, row), (REVISION.to_owned(), Some(revision))])?)
    }

    fn load_alias_decisions(&self) -> Result<Vec<AliasDecision>, StoreError> {
        Ok(self.rows.get_json(ALIASES)?.unwrap_or_default())
    }

    /// Reads a catalogue. An undecodable row is treated as a missing catalogue, which pages then report.
    fn load_source(&self, name: &str) -> Result<Option<ReferenceSource>, StoreError> {
        let Some(row) = self.rows.get(format!("{SOURCES}{name}"))? else { return Ok(None) };
        let source = serde_json::from_slice::<ReferenceSource>(&row);
        Ok(source
            .inspect_err(|error| tracing::warn!(name, %error, "cannot read a stored catalogue; load it again"))
            .ok())
    }
}

/// Replaces `old` with a complete file, or merges a partial one into it. Refuses a result that is too large.
fn replace_or_merge_source(old: &ReferenceSource, file: ReferenceSource) -> Result<ReferenceSource, ServiceError> {
    let new = if file.is_complete {
        ReferenceSource { loaded: old.loaded, ..file }
    } else {
        let mut merged = old.clone();
        merged.merge(file);
        merged
    };

    if new.records.len() > RECORDS_MAX || new.count_links() > LINKS_MAX {
        let problem = format!("it would have more than {RECORDS_MAX} entries or {LINKS_MAX} relationships");
        return Err(import_refused_error(Problem::hinted(
            problem,
            "remove it with `cresset reference remove NAME` first",
        )));
    }
    Ok(new)
}

/// Parses a topic of a kind that can have aliases.
fn parse_topic_supporting_aliases(text: &str) -> Result<Topic, ServiceError> {
    Topic::parse(text).filter(|topic| NAMED_KINDS.contains(&topic.kind)).ok_or_else(|| {
        let reason = format!("{} is not an actor, a malware family or a campaign", quote_input(text));
        ServiceError::usage_error(reason).with_hint("write KIND:NAME, such as `actor:APT28`")
    })
}

/// Validates an alias of `topic`, and returns it with the key by which names are compared.
fn parse_alias(topic: &Topic, text: &str) -> Result<(String, String), ServiceError> {
    let invalid_alias = || ServiceError::usage_error("an alias needs a letter or digit, and at most 200 bytes");
    let alias = trim_and_validate_name(text).ok_or_else(invalid_alias)?;
    let key = name_identity_key(topic.kind, &alias).ok_or_else(invalid_alias)?;
    Ok((alias, key))
}

/// Checks an action on an alias that no operator has decided on: it must have something to reset or to reject.
fn check_action_has_target(
    action: AliasAction,
    topic: &Topic,
    alias: &str,
    is_in_catalogue: bool,
) -> Result<(), ServiceError> {
    let alias_and_topic = format!("{} for {}", quote_input(alias), quote_input(&topic.name));
    match action {
        AliasAction::Reset => {
            let unknown =
                ServiceError::not_found_with_message(format!("no operator has added or rejected {alias_and_topic}"));
            Err(unknown.with_hint("`cresset reference list` shows the decisions"))
        }
        AliasAction::Reject if !is_in_catalogue => {
            let unknown =
                ServiceError::not_found_with_message(format!("no catalogue gives the alias {alias_and_topic}"));
            Err(unknown.with_hint("`cresset lookup --topic KIND:NAME` shows the aliases"))
        }
        AliasAction::Add | AliasAction::Reject => Ok(()),
    }
}

/// Fails if `topic` can mean several entities.
fn reject_ambiguous_topic(catalogue: &ReferenceCatalogue, topic: &Topic) -> Result<(), ServiceError> {
    let candidates = catalogue.find_matching_entities(topic);
    if candidates.len() <= 1 {
        return Ok(());
    }

    let names = Vec::from_iter(candidates.iter().map(|entity| quote_input(&format_topic(&entity.topic))));
    let ambiguous = ServiceError::usage_error(format!("{} is an alias of several", quote_input(&topic.name)));
    Err(ambiguous.with_hint(format!("name one of {}", names.join(", "))))
}

/// Whether a new decision on an alias of `topic` replaces an `earlier` one. An unreadable decision is always replaced.
fn is_alias_decision_superseded(
    earlier: &AliasDecision,
    catalogue: &ReferenceCatalogue,
    topic: &Topic,
    alias_key: &str,
    action: AliasAction,
) -> bool {
    let Some(earlier_topic) = Topic::parse(&earlier.topic) else { return true };
    if name_identity_key(earlier_topic.kind, &earlier.alias).as_deref() != Some(alias_key) {
        return false;
    }

    // A name that is added to one entity is taken from any other to which it was added.
    let is_same_entity = topic_identity_key(&catalogue.canonical_topic(&earlier_topic)) == topic_identity_key(topic);
    is_same_entity || (earlier.added && action == AliasAction::Add)
}

/// Refuses a complete catalogue that is older than the stored one, or lacks many of its entries.
fn reject_older_or_shrunken_catalogue(
    old: &ReferenceSource,
    new: &ReferenceSource,
    removed: usize,
) -> Result<(), Problem> {
    if new.edition.zip(old.edition).is_some_and(|(new, old)| new < old) {
        let [new, old] = [new, old].map(|source| source.version.as_deref().unwrap_or("unknown"));
        return Err(Problem::hinted(format!("its version {new} is older than the loaded version {old}"), FORCE));
    }
    let loaded = old.records.len();
    if removed > loaded.div_ceil(REMOVED_SHARE_MAX) {
        return Err(Problem::hinted(format!("it lacks {removed} of the {loaded} loaded entries"), FORCE));
    }
    Ok(())
}

fn import_refused_error(problem: Problem) -> ServiceError {
    ServiceError::from_diagnostic(ErrorKind::Invalid, &problem.context("the catalogue was not loaded"))
}
