//! Decision inputs as Cedar requests and entities.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};

use cedar_policy::{
    Context, Entities, Entity, EntityId, EntityTypeName, EntityUid, Request, RestrictedExpression as Expr, Schema,
};
use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use crate::error::EngineError;
use crate::input::words::PolicyEnum;
use crate::input::{
    CONTRIBUTION_TIER_MAX, Client, DecisionContext, DecisionInput, HubPrincipal, Lane, MarkingClass, ObjectFacts,
    PolicyAction, Principal,
};
use crate::sharing::{NOTICES, OPERATORS};

/// The entity id of every `CtiObject`: rules decide about marking classes, never about individual objects.
pub(crate) const CLASS: &str = "class";
/// The entity id of all unlabelled content.
pub(crate) const CONTENT: &str = "content";

/// Builds Cedar entities from type names that are parsed only once.
pub(crate) struct EntityBuilder {
    hub: EntityTypeName,
    carrier: EntityTypeName,
    client: EntityTypeName,
    source: EntityTypeName,
    action: EntityTypeName,
    resource: EntityUid,
    unlabelled: EntityUid,
    /// Caches the most recent resource entity.
    cached_resource: Mutex<Option<(ResourceInputs, Entity)>>,
}

/// The inputs that determine a resource entity's attributes.
struct ResourceInputs {
    class: MarkingClass,
    object: ObjectFacts,
    own_country: Country,
    embargoed: bool,
    expired: bool,
    identifier: IdentifierForm,
}

impl ResourceInputs {
    fn from_input(input: &DecisionInput, identifier: IdentifierForm) -> Self {
        let DecisionInput { marking: class, situation, .. } = input;
        Self {
            class: class.clone(),
            object: situation.object.clone(),
            own_country: situation.own_country,
            embargoed: is_embargoed(class, situation),
            expired: is_expired(class, situation),
            identifier,
        }
    }

    /// Whether `input` would produce the same resource entity.
    fn matches_input(&self, input: &DecisionInput, form: IdentifierForm) -> bool {
        // Destructured, so that a new field cannot be forgotten here.
        let Self { class, object, own_country, embargoed: was_embargoed, expired: was_expired, identifier } = self;
        let DecisionInput { marking, situation, .. } = input;

        *identifier == form
            && *own_country == situation.own_country
            && *was_embargoed == is_embargoed(marking, situation)
            && *was_expired == is_expired(marking, situation)
            && class == marking
            && *object == situation.object
    }
}

/// A decision input converted for Cedar, reusable for several actions.
pub(crate) struct CedarInput {
    principal: EntityUid,
    resource: EntityUid,
    context: Context,
    /// The principal and resource with their attributes.
    pub(crate) entities: Entities,
}

/// The form in which an identifier would be released.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdentifierForm {
    Exact,
    Generalised,
}

impl CedarInput {
    /// Builds the request for `action`. Tests pass a schema so that Cedar validates the context.
    pub(crate) fn build_request(&self, action: &EntityUid, schema: Option<&Schema>) -> Result<Request, EngineError> {
        let principal = self.principal.clone();
        let resource = self.resource.clone();
        Request::new(principal, action.clone(), resource, self.context.clone(), schema).map_err(EngineError::from_cedar)
    }
}

impl EntityBuilder {
    pub(crate) fn new() -> Result<Self, EngineError> {
        let name = |text: &str| EntityTypeName::from_str(text).map_err(EngineError::from_cedar);
        Ok(Self {
            hub: name("Hub")?,
            carrier: name("Carrier")?,
            client: name("Client")?,
            source: name("Source")?,
            action: name("Action")?,
            resource: build_uid(&name("CtiObject")?, CLASS),
            unlabelled: build_uid(&name("Unlabelled")?, CONTENT),
            cached_resource: Mutex::new(None),
        })
    }

    pub(crate) fn build_action_uid(&self, name: &str) -> EntityUid {
        build_uid(&self.action, name)
    }

    /// Converts an input. Tests pass a schema so that Cedar validates the attributes.
    pub(crate) fn build_input(
        &self,
        input: &DecisionInput,
        identifier: IdentifierForm,
        schema: Option<&Schema>,
    ) -> Result<CedarInput, EngineError> {
        let (principal, attributes) = self.build_principal(input);
        let principal_entity =
            Entity::new(principal.clone(), attributes, HashSet::new()).map_err(EngineError::from_cedar)?;
        let entities = [principal_entity, self.get_or_build_resource(input, identifier)?];
        Ok(CedarInput {
            principal,
            resource: self.resource.clone(),
            context: Context::from_pairs(self.build_context(input)).map_err(EngineError::from_cedar)?,
            entities: Entities::from_entities(entities, schema).map_err(EngineError::from_cedar)?,
        })
    }

    pub(crate) fn build_unlabelled_input(&self, source: &str) -> CedarInput {
        CedarInput {
            principal: build_uid(&self.source, source),
            resource: self.unlabelled.clone(),
            context: Context::empty(),
            entities: Entities::empty(),
        }
    }

    fn build_principal(&self, input: &DecisionInput) -> (EntityUid, HashMap<String, Expr>) {
        match &input.principal {
            Principal::Hub(hub) => {
                (self.build_hub_uid(&hub.hub), build_hub_attributes(hub, effective_contribution_tier(input, hub)))
            }
            Principal::Carrier(scope) => {
                (build_uid(&self.carrier, scope.word()), build_record([("scope", encode_enum(*scope))]))
            }
            Principal::Client(client) => (build_uid(&self.client, client.kind.word()), build_client_attributes(client)),
        }
    }

    /// Returns the resource entity. It is cached because a plan evaluates the same resource for each hub in turn.
    fn get_or_build_resource(&self, input: &DecisionInput, identifier: IdentifierForm) -> Result<Entity, EngineError> {
        let mut cache = self.cached_resource.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((inputs, entity)) = cache.as_ref()
            && inputs.matches_input(input, identifier)
        {
            return Ok(entity.clone());
        }

        let inputs = ResourceInputs::from_input(input, identifier);
        let entity = Entity::new(self.resource.clone(), self.build_resource_attributes(&inputs), HashSet::new());
        let entity = entity.map_err(EngineError::from_cedar)?;
        *cache = Some((inputs, entity.clone()));
        Ok(entity)
    }

    /// Describes a piece of data to the Cedar policy engine, as the attributes that rules read in conditions such
    /// as `resource.tlp == "RED"`. `class` holds the data's handling restrictions and what was detected in it, and
    /// `object` the facts about the document that it belongs to. Rules never see the content itself.
    fn build_resource_attributes(&self, inputs: &ResourceInputs) -> HashMap<String, Expr> {
        let ResourceInputs { class, object, own_country, embargoed, expired, identifier } = inputs;

        // An object without a recorded origin is this hub's own.
        let origin_country = object.origin.map_or(*own_country, |origin| origin.country);

        // Only own objects have a source.
        let source = if object.origin.is_some() { "" } else { object.source.as_deref().unwrap_or(OPERATORS) };

        let mut attributes = build_record([
            ("kind", encode_enum(object.kind)),
            ("originCountry", encode_country(&origin_country)),
            ("source", encode_text(source)),
            // Who may see it (TLP), what they may do with it (PAP), and who is excluded.
            ("tlp", encode_enum(class.tlp)),
            ("tlpIsDefault", Expr::new_bool(class.tlp_is_default)),
            ("pap", encode_enum(class.pap)),
            ("notReleasableTo", encode_countries(&class.not_releasable_to)),
            ("notReleasableToHubs", self.encode_hubs(&class.not_releasable_to_hubs)),
            // Whom it identifies, and whether it has been blurred, such as an address reduced to its network.
            ("role", encode_enum(class.identifier_role)),
            ("generalised", Expr::new_bool(*identifier == IdentifierForm::Generalised)),
            ("personalData", Expr::new_set(class.findings.personal_data.iter().map(|data| encode_enum(*data)))),
            ("victimCountries", encode_countries(&class.findings.victim_countries)),
            ("victimSectors", Expr::new_set(class.findings.victim_sectors.iter().map(|sector| encode_enum(*sector)))),
            // Further conditions on when and how it may be used. `held` is empty unless it waits for a review.
            ("held", encode_text(class.held.map_or("", PolicyEnum::word))),
            ("classified", Expr::new_bool(class.classified)),
            ("exercise", Expr::new_bool(class.exercise)),
            ("stripAttribution", Expr::new_bool(class.strip_attribution)),
            ("embargoed", Expr::new_bool(*embargoed)),
            ("expired", Expr::new_bool(*expired)),
            ("purposes", encode_texts(&class.purposes)),
            ("lawfulBases", encode_texts(&class.lawful_bases)),
            ("licences", encode_texts(&class.licences)),
        ]);

        // Cedar has no null. An absent attribute is left out, and rules test for it with `has`.
        let optional = [
            ("origin", object.origin.map(|origin| Expr::new_entity_uid(self.build_hub_uid(&origin.hub)))),
            ("notice", (object.source.as_deref() == Some(NOTICES)).then(|| Expr::new_bool(true))),
            ("logged", object.logged.map(encode_seconds)),
            ("anchoring", object.anchoring.map(encode_enum)),
            ("releasableTo", class.releasable_to.as_ref().map(encode_countries)),
            ("releasableToHubs", class.releasable_to_hubs.as_ref().map(|hubs| self.encode_hubs(hubs))),
            ("groups", class.groups.as_ref().map(encode_groups)),
            ("notBefore", class.not_before.map(encode_seconds)),
            ("destroyBy", class.destroy_by.map(encode_seconds)),
        ];
        attributes.extend(optional.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
        attributes
    }

    /// Describes the circumstances of a decision to the Cedar policy engine, as the attributes that rules read
    /// under `context`. The schema declares different attributes for each action, and this builds exactly those.
    fn build_context(&self, input: &DecisionInput) -> Vec<(String, Expr)> {
        let situation = &input.situation;

        // Every action gets the time, the priority (lane) and the deciding hub's country.
        let mut context = build_record([
            ("now", encode_seconds(situation.now)),
            ("lane", encode_enum(situation.lane)),
            ("ownCountry", encode_country(&situation.own_country)),
        ]);

        let mut insert = |key: &str, value| context.insert(key.to_owned(), value);
        match input.question {
            // Sending to or through another hub: is it older data for a new member, is it for the addressees only,
            // which groups are addressed, and is it part of an exercise?
            PolicyAction::Release | PolicyAction::Relay => {
                insert("history", Expr::new_bool(situation.is_history()));
                insert("only", Expr::new_bool(situation.only));
                insert("addressedGroups", encode_groups(&situation.addressed_groups));
                insert("exercise", Expr::new_bool(situation.exercise));
            }

            // Accepting data from another hub: who are we, and did it come directly or through a relay?
            PolicyAction::Admit => {
                insert("ownGroups", encode_groups(&situation.own_groups));
                insert("direct", Expr::new_bool(situation.is_direct_delivery()));
                if let Some(hub) = &situation.own_hub {
                    insert("ownHub", Expr::new_entity_uid(self.build_hub_uid(hub)));
                }
            }

            // Taking an object back: does the requester own it?
            PolicyAction::Withdraw => {
                insert("owner", Expr::new_bool(situation.owner));
            }

            // Handing data out: through which channel, such as a block list? Empty if none is given.
            PolicyAction::Export => {
                insert("surface", encode_text(situation.surface.map_or("", PolicyEnum::word)));
            }
            PolicyAction::Serve | PolicyAction::Train | PolicyAction::Read => {}
        }

        Vec::from_iter(context)
    }

    fn build_hub_uid(&self, hub: &HubId) -> EntityUid {
        build_uid(&self.hub, &hub.to_string())
    }

    fn encode_hubs(&self, hubs: &BTreeSet<HubId>) -> Expr {
        Expr::new_set(hubs.iter().map(|hub| Expr::new_entity_uid(self.build_hub_uid(hub))))
    }
}

pub(crate) fn is_embargoed(class: &MarkingClass, situation: &DecisionContext) -> bool {
    class.not_before.is_some_and(|time| situation.now < time)
}

pub(crate) fn is_expired(class: &MarkingClass, situation: &DecisionContext) -> bool {
    class.destroy_by.is_some_and(|time| time <= situation.now)
}

/// The contribution tier that rules see. Every member is entitled to alerts, TLP:GREEN, TLP:CLEAR and content about victims in its
/// own country, so for those every hub gets the top tier and no rule can withhold them by tier.
fn effective_contribution_tier(input: &DecisionInput, hub: &HubPrincipal) -> u8 {
    let is_entitled = input.question == PolicyAction::Release
        && (input.situation.lane == Lane::Urgent
            || input.marking.tlp <= Tlp::Green
            || input.marking.findings.victim_countries.contains(&hub.country));
    if is_entitled { CONTRIBUTION_TIER_MAX } else { hub.contribution() }
}

fn build_hub_attributes(hub: &HubPrincipal, tier: u8) -> HashMap<String, Expr> {
    build_record([
        ("country", encode_country(&hub.country)),
        ("jurisdiction", encode_country(&hub.jurisdiction)),
        ("status", encode_enum(hub.status)),
        ("roles", Expr::new_set(hub.roles_without_tier().map(encode_text))),
        ("groups", encode_groups(&hub.groups)),
        ("refusedBy", encode_groups(&hub.refused_by)),
        ("named", Expr::new_bool(hub.named)),
        ("contribution", Expr::new_long(tier.into())),
        ("pqCustody", encode_enum(hub.pq)),
    ])
}

fn build_client_attributes(client: &Client) -> HashMap<String, Expr> {
    let mut attributes = build_record([
        ("kind", encode_enum(client.kind)),
        ("own", Expr::new_bool(client.kind.is_own())),
        ("cleared", Expr::new_bool(client.cleared)),
        ("needToKnow", Expr::new_bool(client.need_to_know)),
        ("groups", encode_groups(&client.groups)),
        ("publicBody", Expr::new_bool(client.public_body)),
    ]);
    attributes.extend(client.sector.map(|sector| ("sector".to_owned(), encode_enum(sector))));
    attributes
}

fn build_uid(kind: &EntityTypeName, id: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(kind.clone(), EntityId::new(id))
}

fn build_record<const N: usize>(pairs: [(&str, Expr); N]) -> HashMap<String, Expr> {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn encode_text(value: &str) -> Expr {
    Expr::new_string(value.to_owned())
}

fn encode_enum(value: impl PolicyEnum) -> Expr {
    encode_text(value.word())
}

/// Saturates at `i64::MAX`, because Cedar's integers are signed.
fn encode_seconds(time: UnixSeconds) -> Expr {
    Expr::new_long(i64::try_from(time.0).unwrap_or(i64::MAX))
}

fn encode_country(country: &Country) -> Expr {
    encode_text(country.as_str())
}

fn encode_countries(list: &BTreeSet<Country>) -> Expr {
    Expr::new_set(list.iter().map(encode_country))
}

fn encode_groups(list: &BTreeSet<GroupId>) -> Expr {
    Expr::new_set(list.iter().map(|group| encode_text(&group.to_string())))
}

fn encode_texts(list: &BTreeSet<String>) -> Expr {
    Expr::new_set(list.iter().map(|term| encode_text(term)))
}
