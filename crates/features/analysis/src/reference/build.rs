//! Joins the entries of all catalogues into entities.
//!
//! An entry joins an entity with the same UUID, ATT&CK id or preferred name. Failing that, a cluster joins an entity if the preferred
//! name of one is an alias of the other, and each is the other's best match. Sharing an alias is never enough, so that one
//! catalogue's wide idea of a group does not merge the groups that another keeps apart. Where a galaxy and ATT&CK disagree about
//! whose name an actor's alias is, ATT&CK decides.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::ObjectUuid;

use super::catalogue::ReferenceCatalogue;
use super::entity::{AliasDecision, Entity, EntityAlias, OPERATOR, Tactic, name_identity_key, topic_identity_key};
use super::source::{GALAXY_PREFIX, ReferenceRecord, ReferenceSource, ReferenceSourceStatus};

/// Maximum length of a chain of revoked entries. It also ends cycles.
const SUCCESSORS_MAX: usize = 8;

type KeyedRecord<'s> = (&'s String, &'s ReferenceRecord);

#[derive(Default)]
struct CatalogueBuilder {
    catalogue: ReferenceCatalogue,
    by_uuid: HashMap<ObjectUuid, usize>,
}

pub(super) fn build_catalogue(mut sources: Vec<ReferenceSource>, decisions: Vec<AliasDecision>) -> ReferenceCatalogue {
    // The first catalogue gives an entity its name: ATT&CK, then the galaxies made from it, then the others.
    sources.sort_by_key(|source| (source.is_galaxy(), !source.name.starts_with("galaxy-mitre")));
    let mut builder = CatalogueBuilder::default();
    builder.catalogue.decisions.clone_from(&decisions);
    sources.iter().for_each(|source| builder.add_records(source));

    // These refer to entities, which must all exist by now.
    for source in &sources {
        builder.add_used_techniques_and_software(source);
        builder.add_tactics(source);
    }
    for decision in &decisions {
        builder.apply_alias_decision(decision);
    }
    builder.assign_shared_aliases_to_attack_groups();
    builder.annotate_and_sort_aliases();
    ReferenceCatalogue {
        sources: sources.iter().map(ReferenceSourceStatus::from_source).collect(),
        ..builder.catalogue
    }
}

impl CatalogueBuilder {
    /// Adds the records of one catalogue. Each joins the entity that it describes, or becomes a new entity.
    ///
    /// A catalogue is MITRE ATT&CK or a MISP galaxy, whose records are called clusters. An entity is one actor,
    /// malware or technique, merged from all catalogues and identified by its position.
    fn add_records(&mut self, source: &ReferenceSource) {
        // Set aside the records that the catalogue has revoked in favour of a successor.
        let (revoked, current): (Vec<KeyedRecord<'_>>, Vec<_>) =
            source.records.iter().partition(|(key, _)| source.successors.contains_key(*key));

        // First the records whose UUID, ATT&CK id or preferred name is known already.
        let mut unmatched = Vec::new();
        for (key, record) in current {
            match self.find_entity_matching_record(key, record) {
                Some(position) => self.merge_record(position, key, record, source),
                None => unmatched.push((key, record)),
            }
        }

        // The other clusters of a galaxy may still join an entity through an alias, as "Sofacy" is one of "APT28".
        // A record that finds no position becomes a new entity.
        let similar =
            if source.is_galaxy() { self.match_clusters_to_entities(&unmatched, source) } else { BTreeMap::new() };
        for (key, record) in unmatched {
            let position = similar.get(key).copied().or_else(|| self.find_attack_group_for_cluster(record, source));
            self.merge_or_create_entity(position, key, record, source);
        }

        // Revoked records come last, so that they can join their successors.
        for (key, record) in revoked {
            let position = self.find_entity_for_revoked_record(key, record.kind, source);
            self.merge_or_create_entity(position, key, record, source);
        }
    }

    /// Finds the ATT&CK group that has the name of a galaxy's cluster, unless an operator has rejected that alias.
    fn find_attack_group_for_cluster(&self, record: &ReferenceRecord, source: &ReferenceSource) -> Option<usize> {
        if !source.is_galaxy() {
            return None;
        }
        let name = name_identity_key(record.kind, &record.name)?;
        self.find_attack_group(&name).filter(|group| !self.is_alias_rejected(*group, &name))
    }

    /// Finds the entity of a revoked record: its own, or else that of its nearest known successor.
    fn find_entity_for_revoked_record(&self, key: &str, kind: TopicKind, source: &ReferenceSource) -> Option<usize> {
        let chain = std::iter::successors(source.successors.get(key), |key| source.successors.get(*key));
        let successor = chain.take(SUCCESSORS_MAX).find_map(|key| self.find_by_uuid_and_kind(key, kind));
        self.find_by_uuid_and_kind(key, kind).or(successor)
    }

    fn merge_or_create_entity(
        &mut self,
        position: Option<usize>,
        key: &str,
        record: &ReferenceRecord,
        source: &ReferenceSource,
    ) {
        let name = match &record.id {
            Some(id) if record.kind == TopicKind::Technique => format!("{id} {}", record.name),
            _ => record.name.clone(),
        };
        let Some(topic) = Topic::new(record.kind, &name) else { return };
        let position = position
            .or(self.find_entity_matching_record(key, record))
            .unwrap_or_else(|| self.create_entity(topic, record.id.clone()));
        self.merge_record(position, key, record, source);
    }

    fn create_entity(&mut self, topic: Topic, id: Option<String>) -> usize {
        let position = self.catalogue.entities.len();
        self.catalogue.by_name.entry(topic_identity_key(&topic).to_owned()).or_insert(position);
        self.catalogue.entities.push(Entity::new(topic, id));
        position
    }

    fn find_by_uuid_and_kind(&self, key: &str, kind: TopicKind) -> Option<usize> {
        self.find_by_uuid(key)
            .filter(|position| self.catalogue.entities.get(*position).is_some_and(|entity| entity.topic.kind == kind))
    }

    fn find_by_uuid(&self, key: &str) -> Option<usize> {
        self.by_uuid.get(&ObjectUuid::parse_hyphenated(key).ok()?).copied()
    }

    fn find_entity_matching_record(&self, key: &str, record: &ReferenceRecord) -> Option<usize> {
        let named = |name: &str| self.catalogue.by_name.get(&name_identity_key(record.kind, name)?).copied();
        let by_name = || if record.kind == TopicKind::Technique { None } else { named(&record.name) };
        self.find_by_uuid_and_kind(key, record.kind).or_else(|| named(record.id.as_deref()?)).or_else(by_name)
    }

    /// Pairs clusters with entities that their galaxy does not describe yet, by the number of names that they share.
    fn match_clusters_to_entities(
        &self,
        clusters: &[KeyedRecord<'_>],
        source: &ReferenceSource,
    ) -> BTreeMap<String, usize> {
        let mut claims = BTreeMap::<usize, Vec<(usize, &String)>>::new();
        for (key, record) in clusters.iter().filter(|(_, record)| record.kind != TopicKind::Technique) {
            if let Some((shared_names, position)) = self.find_entity_sharing_most_names(record, source) {
                claims.entry(position).or_default().push((shared_names, *key));
            }
        }

        // The cluster must also be the entity's best match.
        let mut matches = BTreeMap::new();
        for (position, claimants) in claims {
            if let Some((_, key)) = find_untied_highest_scoring_candidate(claimants) {
                matches.insert(key.clone(), position);
            }
        }
        matches
    }

    /// Finds the entity that shares the most names with a cluster. Returns the number of those names and the entity's position,
    /// or `None` for a tie.
    fn find_entity_sharing_most_names(
        &self,
        cluster: &ReferenceRecord,
        source: &ReferenceSource,
    ) -> Option<(usize, usize)> {
        let entities = &self.catalogue.entities;
        let preferred = name_identity_key(cluster.kind, &cluster.name)?;
        let mut names =
            BTreeSet::from_iter(cluster.aliases.iter().filter_map(|alias| name_identity_key(cluster.kind, alias)));
        names.insert(preferred.clone());

        let mut scored = Vec::new();
        for position in self.find_candidate_entities(&preferred, &names) {
            let Some(entity) = entities.get(position) else { continue };
            if entity.sources.contains(&source.name) || self.is_alias_rejected(position, &preferred) {
                continue;
            }
            let shared_names = names.iter().filter(|name| self.entity_has_name(position, name)).count();
            scored.push((shared_names, position));
        }
        find_untied_highest_scoring_candidate(scored)
    }

    /// Finds the positions of the entities that a cluster with these names may describe. Sharing an alias is not enough:
    /// the preferred name of one must be a name of the other.
    fn find_candidate_entities(&self, preferred: &str, names: &BTreeSet<String>) -> BTreeSet<usize> {
        let by_name = names.iter().filter_map(|name| self.catalogue.by_name.get(name));
        let by_alias = self.catalogue.by_alias.get(preferred).into_iter().flatten();
        by_name.chain(by_alias).copied().collect()
    }

    fn entity_has_name(&self, position: usize, name: &str) -> bool {
        self.catalogue.by_name.get(name) == Some(&position)
            || self.catalogue.by_alias.get(name).is_some_and(|positions| positions.contains(&position))
    }

    /// The actor to which ATT&CK gives an alias, if it is exactly one.
    fn find_attack_group(&self, key: &str) -> Option<usize> {
        let is_from_attack = |alias: &EntityAlias| {
            alias.sources.iter().any(|source| !source.starts_with(GALAXY_PREFIX) && source != OPERATOR)
                && name_identity_key(TopicKind::Actor, &alias.name).as_deref() == Some(key)
        };
        let mut groups = self.catalogue.by_alias.get(key)?.iter().copied().filter(|position| {
            self.catalogue.entities.get(*position).is_some_and(|entity| entity.aliases.iter().any(is_from_attack))
        });
        let group = groups.next()?;
        if groups.next().is_some() { None } else { Some(group) }
    }

    fn assign_shared_aliases_to_attack_groups(&mut self) {
        let shared = self.catalogue.by_alias.iter().filter(|(_, positions)| positions.len() > 1);
        let settled = shared.filter_map(|(key, _)| Some((key.clone(), BTreeSet::from([self.find_attack_group(key)?]))));
        let settled = Vec::from_iter(settled);
        self.catalogue.by_alias.extend(settled);
    }

    fn is_alias_rejected(&self, position: usize, alias: &str) -> bool {
        self.catalogue.decisions.iter().filter(|decision| !decision.added).any(|decision| {
            Topic::parse(&decision.topic).is_some_and(|topic| {
                name_identity_key(topic.kind, &decision.alias).as_deref() == Some(alias)
                    && self.catalogue.by_name.get(topic_identity_key(&topic)) == Some(&position)
            })
        })
    }

    /// Merges a catalogue's record into the entity at `position`, and indexes the entity under the record's UUID
    /// and names.
    fn merge_record(&mut self, position: usize, key: &str, record: &ReferenceRecord, source: &ReferenceSource) {
        let Some(entity) = self.catalogue.entities.get_mut(position) else { return };
        if let Ok(uuid) = ObjectUuid::parse_hyphenated(key) {
            entity.uuids.insert(uuid);
            self.by_uuid.entry(uuid).or_insert(position);
        }

        push_if_absent(&mut entity.sources, &source.name);
        fill_missing_fields(entity, record);

        if let Some(id) = &record.id {
            self.index_name(position, record.kind, id);
        }

        // Techniques are known only by their ids.
        if record.kind != TopicKind::Technique {
            self.index_name(position, record.kind, &record.name);
            self.add_alias(position, &record.name, &source.name);
            for alias in &record.aliases {
                self.add_alias(position, alias, &source.name);
            }
        }
    }

    /// Lets `name` lead to the entity at `position`, unless another entity has it already.
    fn index_name(&mut self, position: usize, kind: TopicKind, name: &str) {
        if let Some(identity) = name_identity_key(kind, name) {
            self.catalogue.by_name.entry(identity).or_insert(position);
        }
    }

    fn add_alias(&mut self, position: usize, name: &str, source: &str) -> Option<()> {
        let entity = self.catalogue.entities.get_mut(position)?;
        let kind = entity.topic.kind;
        let key = name_identity_key(kind, name)
            .filter(|key| key != topic_identity_key(&entity.topic) && entity.id.as_deref() != Some(name))?;
        if self.catalogue.by_alias.entry(key.clone()).or_default().insert(position) {
            entity.aliases.push(EntityAlias { name: name.to_owned(), sources: Vec::new(), also_means: Vec::new() });
        }
        let alias =
            entity.aliases.iter_mut().rfind(|alias| name_identity_key(kind, &alias.name).as_ref() == Some(&key))?;
        push_if_absent(&mut alias.sources, source);
        Some(())
    }

    /// Adds the techniques and software that a catalogue says that each entity uses.
    fn add_used_techniques_and_software(&mut self, source: &ReferenceSource) {
        for (user, used_keys) in &source.uses {
            // What a revoked entry used no longer counts.
            if source.successors.contains_key(user) {
                continue;
            }
            let used = Vec::from_iter(used_keys.iter().filter_map(|key| self.find_by_uuid(key)));
            let Some(position) = self.find_by_uuid(user) else { continue };
            let Some(entity) = self.catalogue.entities.get_mut(position) else { continue };

            // A galaxy's relations are mostly an older copy of ATT&CK's.
            if !used.is_empty() && (!source.is_galaxy() || entity.uses.is_empty()) {
                entity.uses.extend(used);
                push_if_absent(&mut entity.uses_from, &source.name);
            }
        }
    }

    /// Adds the columns of a catalogue's matrices, each once.
    fn add_tactics(&mut self, source: &ReferenceSource) {
        for (domain, columns) in source.matrices.values() {
            for (id, name) in columns.iter().filter_map(|uuid| source.tactics.get(uuid)) {
                let tactic = Tactic { domain: domain.clone(), id: id.clone(), name: name.clone() };
                if !self.catalogue.tactics.contains(&tactic) {
                    self.catalogue.tactics.push(tactic);
                }
            }
        }
    }

    /// An operator's alias goes before every catalogue's use of that name.
    fn apply_alias_decision(&mut self, decision: &AliasDecision) -> Option<()> {
        let topic = Topic::parse(&decision.topic)?;
        let kind = topic.kind;
        let alias = name_identity_key(kind, &decision.alias)?;
        let positions = self.catalogue.find_entity_indices(topic_identity_key(&topic));
        let known = if positions.len() == 1 { positions.first().copied() } else { None };

        if decision.added {
            let position = known.unwrap_or_else(|| self.create_entity(topic, None));
            self.catalogue.by_name.insert(alias, position);
            return self.add_alias(position, &decision.alias, OPERATOR);
        }

        self.remove_alias(known?, kind, &alias)
    }

    /// Stops the identity key `alias` from meaning the entity at `position`, unless it is that entity's preferred name.
    fn remove_alias(&mut self, position: usize, kind: TopicKind, alias: &str) -> Option<()> {
        let entity =
            self.catalogue.entities.get_mut(position).filter(|entity| topic_identity_key(&entity.topic) != alias)?;
        entity.aliases.retain(|other| name_identity_key(kind, &other.name).as_deref() != Some(alias));
        self.catalogue.by_name.retain(|name, named| name != alias || *named != position);
        self.catalogue.by_alias.get_mut(alias)?.remove(&position);
        Some(())
    }

    /// Records for each alias the other entities that it can mean, and sorts each entity's aliases.
    fn annotate_and_sort_aliases(&mut self) {
        for position in 0..self.catalogue.entities.len() {
            let catalogue = &self.catalogue;
            let Some(entity) = catalogue.entities.get(position) else { continue };
            let others = |alias: &EntityAlias| {
                let meant =
                    name_identity_key(entity.topic.kind, &alias.name).map(|key| catalogue.find_entity_indices(&key));
                let others = meant.into_iter().flatten().filter(|other| *other != position);
                Vec::from_iter(others.filter_map(|other| Some(catalogue.entities.get(other)?.topic.name.clone())))
            };
            let others = Vec::from_iter(entity.aliases.iter().map(others));
            let Some(entity) = self.catalogue.entities.get_mut(position) else { continue };
            entity.aliases.iter_mut().zip(others).for_each(|(alias, others)| alias.also_means = others);
            entity.aliases.sort_by_cached_key(|alias| alias.name.to_lowercase());
        }
    }
}

/// Copies from `record` what `entity` lacks. Earlier records take precedence.
fn fill_missing_fields(entity: &mut Entity, record: &ReferenceRecord) {
    if entity.id.is_none() {
        entity.id.clone_from(&record.id);
    }
    entity.former_ids.extend(record.id.clone().filter(|id| Some(id) != entity.id.as_ref()));
    if entity.description.is_empty() {
        entity.description.clone_from(&record.description);
    }
    if entity.tactics.is_empty() && record.kind == TopicKind::Technique {
        entity.tactics.clone_from(&record.tactics);
        entity.domain.clone_from(&record.domain);
    }
}

/// The candidate with the highest count, unless another has the same.
fn find_untied_highest_scoring_candidate<T>(mut candidates: Vec<(usize, T)>) -> Option<(usize, T)> {
    candidates.sort_by_key(|(count, _)| Reverse(*count));
    let mut ranked = candidates.into_iter();
    ranked.next().filter(|best| ranked.next().is_none_or(|second| second.0 < best.0))
}

fn push_if_absent(names: &mut Vec<String>, name: &str) {
    if !names.iter().any(|known| known == name) {
        names.push(name.to_owned());
    }
}
