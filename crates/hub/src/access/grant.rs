//! What a principal may see of one version, and how a view is redacted to that.
//!
//! Policy decides per marking class, but a principal's assets are matched against values. An object with victims is therefore opened
//! once per policy verdict, and the victims' identifiers are cached with its summary.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cresset_interop::assets::{Assets, UnitVisibility, VictimUnits};
use cresset_policy::{MarkingClass, Obligation};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::{Attribute, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::{codec, domain};

use super::cache::{ClassVerdicts, Memo, ObjectProfile};
use crate::catalog::UnitClassification;

/// Decides whether a field is visible, given its unit and the unit's index in the unredacted view.
pub(super) type FieldVisibilityFilter<'a> = &'a dyn Fn(usize, &Unit, &Attribute) -> bool;

/// Whether a principal sees an object.
pub enum Visibility {
    /// At least the object's container unit is visible.
    Visible(ReadGrant),
    /// Policy hides it.
    Hidden,
    /// It is erased or damaged.
    Unreadable,
}

/// Policy's permission to see an object version: which of its parts (units), and with which redactions.
#[derive(Clone)]
pub struct ReadGrant {
    pub(super) profile: Arc<ObjectProfile>,
    pub(super) verdict: ClassVerdicts,
    /// Hides victims outside the principal's own networks and domains; `None` if there are no such victims.
    narrowing: Option<Arc<VictimFilter>>,
}

impl Visibility {
    /// The permission to read, if the object is visible.
    pub fn grant(self) -> Option<ReadGrant> {
        match self {
            Self::Visible(grant) => Some(grant),
            Self::Hidden | Self::Unreadable => None,
        }
    }
}

impl ReadGrant {
    /// The grant for policy's verdict on each marking class. `None` if the top-level unit is hidden.
    pub(super) fn from_verdict(profile: Arc<ObjectProfile>, verdict: ClassVerdicts) -> Option<Self> {
        if !shows_class(&verdict, profile.summary.container) {
            return None;
        }

        // The top-level unit names the origin, so if any unit must be anonymous, the whole object is served anonymously.
        let mut grant = Self { profile, verdict, narrowing: None };
        if grant.is_anonymous() {
            for obligations in grant.verdict.iter_mut().flatten() {
                obligations.insert(Obligation::StripAttribution);
            }
        }
        Some(grant)
    }

    pub(super) fn allow_all(profile: Arc<ObjectProfile>) -> Self {
        Self { verdict: vec![Some(BTreeSet::new()); profile.summary.classes.len()], profile, narrowing: None }
    }

    /// Whether the object's origin must not be named.
    pub fn is_anonymous(&self) -> bool {
        self.verdict.iter().flatten().any(|obligations| obligations.contains(&Obligation::StripAttribution))
    }

    /// Whether every unit is shown unchanged, and none needs a clearance for TLP:RED.
    pub fn is_unrestricted(&self) -> bool {
        self.shows_all_unchanged() && self.profile.summary.classes.iter().all(|class| class.tlp != Tlp::Red)
    }

    /// Whether every unit is shown unchanged.
    pub fn shows_all_unchanged(&self) -> bool {
        self.narrowing.is_none()
            && self.verdict.iter().all(|obligations| obligations.as_ref().is_some_and(BTreeSet::is_empty))
    }

    /// The kind of object that the policy decision was based on.
    pub fn kind(&self) -> ObjectKind {
        self.profile.kind
    }

    /// The strictest TLP of what is shown.
    pub fn strictest_tlp(&self) -> Tlp {
        self.shown_classes().map(|class| class.tlp).max().unwrap_or(Tlp::Red)
    }

    /// Whether anything that is shown belongs to an exercise.
    pub fn shows_exercise(&self) -> bool {
        self.shown_classes().any(|class| class.exercise)
    }

    /// When the last embargo on anything that is shown has ended.
    pub fn last_embargo_end(&self, now: UnixSeconds) -> Option<UnixSeconds> {
        self.shown_classes().filter_map(|class| class.not_before).filter(|end| *end <= now).max()
    }

    /// An opaque number that changes when policy or assets show more or less of the version.
    pub fn digest(&self) -> u64 {
        let mut shown = codec::encode(&self.verdict);
        shown.extend(self.profile.redaction.into_iter().flat_map(u64::to_be_bytes));
        shown.extend(self.victim_filter_digest().into_iter().flatten());
        let digest = domain::NATIVE.digest(&[&shown]);
        digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
    }

    /// The attributes for which the principal may see both the attribute and its observation times.
    pub(super) fn list_attributes_with_visible_times(
        &self,
        view: &VerifiedView,
        schema: &dyn Schema,
    ) -> Vec<ObjectUuid> {
        let classes = self.profile.summary.classes.iter().zip(&self.verdict);
        let is_timed: Vec<bool> = classes
            .map(|(class, shown)| shown.as_ref().is_some_and(|all| preserves_observation_times(class, all)))
            .collect();
        let Some(by_unit) = self.compute_unit_class_indexes(view, schema) else { return Vec::new() };
        let Some(is_field_visible) = self.build_field_filter(view, schema, &by_unit) else { return Vec::new() };

        let mut timed = Vec::new();
        for (number, (unit, class)) in view.units().iter().zip(&by_unit).enumerate() {
            let is_shown = || {
                self.narrowing.is_none() || unit.attributes.iter().any(|field| is_field_visible(number, &unit, field))
            };
            if unit.kind == UnitKind::Attribute && is_timed.get(*class) == Some(&true) && is_shown() {
                timed.extend(unit.uuid);
            }
        }
        timed
    }

    /// Whether the version is an edition of a named feed.
    pub fn is_feed_edition(&self) -> bool {
        self.profile.summary.is_feed_edition()
    }

    /// Whether the object states PAP:AMBER anywhere, as opposed to having it for lack of a PAP.
    pub(crate) fn states_pap_amber(&self) -> bool {
        self.profile.summary.states_pap_amber
    }

    /// Whether every visible unit is shown with its observation times.
    pub(crate) fn keeps_all_times(&self) -> bool {
        let mut classes = self.profile.summary.classes.iter().zip(&self.verdict);
        self.narrowing.is_none()
            && classes.all(|(class, shown)| shown.as_ref().is_none_or(|all| preserves_observation_times(class, all)))
    }

    fn shown_classes(&self) -> impl Iterator<Item = &MarkingClass> {
        self.profile
            .summary
            .classes
            .iter()
            .zip(&self.verdict)
            .filter_map(|(class, shown)| shown.is_some().then_some(class))
    }

    fn shows_tlp_red_class(&self, class: usize) -> bool {
        self.profile.summary.classes.get(class).is_some_and(|class| class.tlp == Tlp::Red)
            && shows_class(&self.verdict, class)
    }

    /// Whether what lists show of the object includes TLP:RED. Its title, creator and tags can be stricter than its top-level unit.
    pub(super) fn shows_tlp_red_metadata(&self) -> bool {
        let summary = &self.profile.summary;
        let creators = summary.authorship.iter().flat_map(|authorship| authorship.creator_classes.iter().copied());
        let tags = summary.tags.iter().filter(|tag| tag.on_container).map(|tag| tag.class);
        let mut classes = [summary.container, summary.title_class].into_iter().chain(creators).chain(tags);
        // An outline does not say which units name the creator.
        classes.any(|class| self.shows_tlp_red_class(class))
            || summary.authorship.is_none() && self.strictest_tlp() == Tlp::Red
    }

    /// Whether a visible TLP:RED unit may have a tag besides its label.
    pub(super) fn may_show_red_tag(&self) -> bool {
        let summary = &self.profile.summary;
        let mut tags = summary.tags.iter().filter(|tag| !tag.name.eq_ignore_ascii_case("tlp:red"));
        tags.any(|tag| self.shows_tlp_red_class(tag.class)) || summary.more_tags && self.strictest_tlp() == Tlp::Red
    }

    pub(super) fn shows_class_unredacted(&self, class: usize) -> bool {
        let is_narrowed =
            self.narrowing.is_some() && self.profile.summary.classes.get(class).is_some_and(may_identify_non_attacker);
        !is_narrowed && self.verdict.get(class).and_then(Option::as_ref).is_some_and(BTreeSet::is_empty)
    }

    /// Whether units of a class are shown with the fields that name their creator.
    pub(super) fn shows_attribution(&self, class: usize) -> bool {
        let is_shown = shows_class(&self.verdict, class) && !self.is_anonymous();
        self.shows_class_unredacted(class)
            || (is_shown && self.profile.summary.classes.get(class).is_some_and(|it| !may_identify_non_attacker(it)))
    }

    /// Returns a value memoised under any grant with the same visible content.
    pub(super) fn find_memo<T: Memo>(&self) -> Option<Arc<T>> {
        self.profile.find_memo(&self.verdict, self.victim_filter_digest())
    }

    pub(super) fn add_memo(&self, memo: Arc<dyn Memo>) {
        self.profile.add_memo((self.verdict.clone(), self.victim_filter_digest()), memo);
    }

    /// Whether the visible parts may identify victims, and so need asset filtering. Always true for a victim notification.
    pub(super) fn may_show_victims(&self) -> bool {
        self.profile.kind == ObjectKind::VictimNotification || self.shown_classes().any(may_identify_non_attacker)
    }

    /// Indexes the victims in an unredacted view that this grant shows.
    pub(super) fn index_victims(&self, view: &VerifiedView, schema: &dyn Schema) -> Option<VictimIndex> {
        let by_unit = self.compute_unit_class_indexes(view, schema)?;
        let victims = VictimUnits::of(schema, view, self.build_field_filter(view, schema, &by_unit)?);
        let classes = victims.units().map(|(number, _)| by_unit.get(number).copied()).collect::<Option<_>>()?;
        Some(VictimIndex { victims, classes, size: count_units_and_values(view) })
    }

    /// Hides the victims outside `assets`. `None` if that hides the whole object.
    pub(super) fn restrict_to_assets(mut self, victims: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let Some(narrowing) = VictimFilter::new(victims, assets) else { return Some(self) };
        let remaining_classes: BTreeSet<usize> = narrowing.shown_classes().collect();
        // Do not reveal even the TLP level of victims outside the assets.
        for (number, (class, shown)) in self.profile.summary.classes.iter().zip(&mut self.verdict).enumerate() {
            if may_identify_non_attacker(class) && !remaining_classes.contains(&number) {
                *shown = None;
            }
        }

        if !shows_class(&self.verdict, self.profile.summary.container) {
            return None;
        }
        Some(Self { narrowing: Some(Arc::new(narrowing)), ..self })
    }

    /// Drops the hidden units and applies policy's redaction obligations to the rest.
    pub(super) fn redact(&self, view: VerifiedView, schema: &dyn Schema) -> Option<VerifiedView> {
        if self.shows_all_unchanged() {
            return Some(view);
        }
        let by_unit = self.compute_unit_class_indexes(&view, schema)?;
        let is_field_visible = self.build_field_filter(&view, schema, &by_unit)?;
        Some(view.only(is_field_visible))
    }

    /// Calls `work` with the field filter for an unredacted view. `None` if the grant was made for a different view.
    pub(super) fn with_field_filter<T>(
        &self,
        view: &VerifiedView,
        schema: &dyn Schema,
        work: impl FnOnce(FieldVisibilityFilter<'_>) -> T,
    ) -> Option<T> {
        let by_unit = self.compute_unit_class_indexes(view, schema)?;
        let is_field_visible = self.build_field_filter(view, schema, &by_unit)?;
        Some(work(&is_field_visible))
    }

    fn build_field_filter<'a>(
        &'a self,
        view: &VerifiedView,
        schema: &'a dyn Schema,
        by_unit: &'a [usize],
    ) -> Option<impl Fn(usize, &Unit, &Attribute) -> bool + use<'a>> {
        let is_inside = match &self.narrowing {
            Some(narrowing) => Some(narrowing.build_field_filter(view, schema)?),
            None => None,
        };
        Some(move |number: usize, unit: &Unit, field: &Attribute| {
            let obligations = by_unit.get(number).and_then(|class| self.verdict.get(*class)?.as_ref());
            obligations.is_some_and(|all| !all.iter().any(|obligation| obligation.drops_in(schema, unit, field)))
                && is_inside.as_ref().is_none_or(|is_inside| is_inside(number, unit, field))
        })
    }

    pub(super) fn victim_filter_digest(&self) -> Option<[u8; 32]> {
        self.narrowing.as_ref().map(|narrowing| narrowing.digest)
    }

    /// The index of each unit's marking class. `None` if a unit has a class that policy was not asked about.
    pub(super) fn compute_unit_class_indexes(&self, view: &VerifiedView, schema: &dyn Schema) -> Option<Vec<usize>> {
        let classification = UnitClassification::classify_part(view.units(), schema, &self.profile.summary)?;
        let decided_classes: HashMap<&MarkingClass, usize> = self.profile.summary.classes.iter().zip(0..).collect();
        let Some(numbers) =
            classification.classes.iter().map(|class| decided_classes.get(class).copied()).collect::<Option<Vec<_>>>()
        else {
            tracing::error!(object = %view.share().uuid.hyphenated(), "an object does not match its summary and is not served");
            return None;
        };
        classification.by_unit.iter().map(|class| numbers.get(*class).copied()).collect()
    }
}

/// Whether units of a marking class are shown, with or without redactions.
fn shows_class(verdict: &ClassVerdicts, class: usize) -> bool {
    verdict.get(class).is_some_and(Option::is_some)
}

/// Whether the redaction obligations preserve observation times, without which a sighting is useless.
pub(super) fn preserves_observation_times(class: &MarkingClass, obligations: &BTreeSet<Obligation>) -> bool {
    !obligations
        .iter()
        .any(|one| *one == Obligation::DropTimes || (may_identify_non_attacker(class) && one.forms().is_some()))
}

/// Whether units of this marking class may identify somebody other than an attacker, such as a victim.
fn may_identify_non_attacker(class: &MarkingClass) -> bool {
    class.identifier_role > IdentifierRole::Attacker
}

/// The victims in an object version that are visible under one policy verdict.
pub(super) struct VictimIndex {
    victims: VictimUnits,
    /// The marking class of each victim unit.
    classes: Vec<usize>,
    /// Number of units and fields in the indexed view.
    size: (usize, usize),
}

/// The result of filtering an object's victims by one principal's assets.
struct VictimFilter {
    index: Arc<VictimIndex>,
    exposures: Vec<UnitVisibility>,
    /// Equal for principals who see the same victims (usually none), so that they can share memoised values.
    pub(super) digest: [u8; 32],
}

impl Memo for VictimIndex {
    fn heap_bytes(&self) -> usize {
        self.victims.bytes() + size_of_val(&*self.classes)
    }
}

impl VictimIndex {
    pub(super) fn has_victim_in(&self, assets: &Assets) -> bool {
        self.victims.units().any(|(_, identifiers)| identifiers.iter().any(|value| assets.covers(value)))
    }
}

impl VictimFilter {
    /// Selects the victims that `assets` cover. `None` if they cover all, so that nothing needs hiding.
    pub(super) fn new(index: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let exposures = index.victims.select(assets);
        if exposures.iter().all(|exposure| *exposure == UnitVisibility::Whole) {
            return None;
        }

        let mut selected = Vec::new();
        for ((number, _), exposure) in index.victims.units().zip(&exposures) {
            selected.extend(number.to_be_bytes());
            selected.push(*exposure as u8);
        }
        Some(Self { digest: domain::NATIVE.digest(&[selected.as_slice()]), index, exposures })
    }

    /// The marking class of each victim unit that is at least partly visible.
    fn shown_classes(&self) -> impl Iterator<Item = usize> {
        let classes = self.index.classes.iter().zip(&self.exposures);
        classes.filter(|(_, exposure)| **exposure != UnitVisibility::Hidden).map(|(class, _)| *class)
    }

    /// Returns a predicate for the visible fields. `None` if an erasure has changed the view since it was indexed.
    fn build_field_filter<'a>(
        &'a self,
        view: &VerifiedView,
        schema: &'a dyn Schema,
    ) -> Option<impl Fn(usize, &Unit, &Attribute) -> bool + use<'a>> {
        (count_units_and_values(view) == self.index.size).then(|| self.index.victims.filter(schema, &self.exposures))
    }
}

fn count_units_and_values(view: &VerifiedView) -> (usize, usize) {
    (view.units().len(), view.units().values())
}
