//! What the page of an actor, malware, campaign or technique shows beyond that of a value: its names and its ATT&CK matrix.

use cresset_ui::Page;

use crate::profile::{EntityProfile, TechniqueUse};

/// The techniques of one part of ATT&CK, by tactic.
pub(super) struct TechniqueMatrix {
    pub(super) domain: String,
    pub(super) columns: Vec<(String, Vec<MatrixCell>)>,
}

pub(super) struct MatrixCell {
    pub(super) url: String,
    pub(super) technique: TechniqueUse,
    pub(super) is_in_catalogue: bool,
}

/// A link to another entity.
pub(super) struct EntityLink {
    pub(super) url: String,
    pub(super) name: String,
}

/// The matrices of an entity, the fullest first.
pub(super) fn build_matrices(page: &Page, entity: &EntityProfile) -> Vec<TechniqueMatrix> {
    let mut techniques = Vec::from_iter(entity.iter_distinct_techniques());
    techniques.sort_by(|one, other| other.objects.cmp(&one.objects).then(one.id.cmp(&other.id)));

    let mut domains = Vec::from_iter(techniques.iter().map(|technique| technique.domain.as_str()));
    domains.sort_unstable();
    domains.dedup();
    domains.sort_by_key(|domain| std::cmp::Reverse(techniques.iter().filter(|used| used.domain == *domain).count()));

    domains.into_iter().map(|domain| build_matrix(page, entity, &techniques, domain)).collect()
}

/// Arranges the techniques of one `domain` of ATT&CK in a column for each tactic. Empty columns are left out.
fn build_matrix(page: &Page, entity: &EntityProfile, techniques: &[&TechniqueUse], domain: &str) -> TechniqueMatrix {
    let to_cell = |technique: &&TechniqueUse| MatrixCell {
        url: page.topic_url("technique", format!("{} {}", technique.id, technique.name).trim_end()),
        technique: TechniqueUse::clone(technique),
        is_in_catalogue: entity.has_catalogued_technique(technique),
    };

    let mut columns = Vec::new();
    for tactic in entity.tactics.iter().filter(|tactic| tactic.domain == domain) {
        let cells = techniques.iter().filter(|technique| technique.has_tactic(tactic)).map(to_cell);
        columns.push((tactic.name.clone(), Vec::from_iter(cells)));
    }

    let unplaced = techniques.iter().filter(|technique| technique.domain == domain && technique.tactics.is_empty());
    columns.push(("Tactic unknown".to_owned(), unplaced.map(to_cell).collect()));
    columns.retain(|(_, cells)| !cells.is_empty());
    TechniqueMatrix { domain: domain.to_owned(), columns }
}

/// The entities that catalogues connect with this one, under their headings.
pub(super) fn group_related_entity_links(page: &Page, entity: &EntityProfile) -> Vec<(&'static str, Vec<EntityLink>)> {
    let users = |kind: &str| build_entity_links(page, entity.used_by.iter().filter(|user| user.starts_with(kind)));
    let all = [
        ("Part of", build_entity_links(page, &entity.parent)),
        ("Sub-techniques", build_entity_links(page, &entity.sub_techniques)),
        ("Software", build_entity_links(page, &entity.uses)),
        ("Used by actors", users("actor:")),
        ("Used by software", users("malware:")),
        ("Used in campaigns", users("campaign:")),
    ];
    all.into_iter().filter(|(_, links)| !links.is_empty()).collect()
}

pub(super) fn build_entity_links<'t>(page: &Page, topics: impl IntoIterator<Item = &'t String>) -> Vec<EntityLink> {
    let topics = topics.into_iter().filter_map(|topic| topic.split_once(':'));
    topics.map(|(kind, name)| EntityLink { url: page.topic_url(kind, name), name: name.to_owned() }).collect()
}

impl TechniqueMatrix {
    pub(super) fn title(&self) -> &str {
        match self.domain.as_str() {
            "enterprise-attack" => "Enterprise",
            "ics-attack" => "ICS",
            "mobile-attack" => "Mobile",
            other => other,
        }
    }
}

impl MatrixCell {
    pub(super) const fn css_class(&self) -> &'static str {
        match (self.is_in_catalogue, self.technique.objects) {
            (true, 0) => "idle",
            (true, _) => "info",
            (false, _) => "warn",
        }
    }
}
