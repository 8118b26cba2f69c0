//! The ways out of a hub, and the questions that each of them asks policy.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::Tlp;
use serde_json::{Map, Value, json};

use crate::case::PolicyTestCase;
use crate::input::words::PolicyEnum;
use crate::input::{ClientKind, DecisionInput, ExportSurface, PolicyAction};

/// Values of attributes, by names such as `principal.country`. The others have their defaults.
pub(super) type Scenario = BTreeMap<String, Value>;

/// Codes that ISO 3166 leaves to its users, and an id, which stand for those that no rule names.
pub(super) const OWN_COUNTRY: &str = "XA";
pub(super) const OTHER_COUNTRY: &str = "XB";
pub(super) const GROUP: &str = "abababababababababababababababab";

/// One question to policy.
#[derive(Clone, Copy)]
enum Question {
    /// A release to a hub that is addressed by name and by group.
    Hub,
    Bridge,
    /// One of our own people reads.
    Serve,
    /// An export to a client with need to know; without a surface, in any format.
    Export(ClientKind, Option<ExportSurface>),
}

/// A way by which content reaches somebody, if policy permits all its questions.
pub(super) struct Exit {
    /// As in `only_to`.
    pub(super) name: &'static str,
    /// Whether it leaves our own organisation.
    pub(super) is_outside: bool,
    /// The strictest label that it carries, whatever policy permits.
    pub(super) strictest: Tlp,
    questions: &'static [Question],
}

const TO_SYSTEM: Question = Question::Export(ClientKind::Organisation, None);

pub(super) const HUBS: Exit = Exit::new("other hubs", &[Question::Hub]);
pub(super) const CONSTITUENTS: Exit = Exit::new("constituents", &[Question::Export(ClientKind::Constituent, None)]);

pub(super) const EXITS: [Exit; 11] = [
    HUBS,
    Exit::new("bridges", &[Question::Bridge]),
    Exit::new("bridges", &[TO_SYSTEM, Question::by(ClientKind::Organisation, ExportSurface::Bridges)]),
    CONSTITUENTS,
    Exit::new("notify", &[Question::Serve, Question::by(ClientKind::Person, ExportSurface::Notify)]),
    Exit::new("misp-servers", &[TO_SYSTEM, Question::by(ClientKind::Organisation, ExportSurface::MispServers)]),
    Exit {
        strictest: Tlp::Amber,
        ..Exit::new("assistants", &[Question::Serve, Question::by(ClientKind::Person, ExportSurface::Assistant)])
    },
    Exit::new("matching", &[TO_SYSTEM, Question::by(ClientKind::Organisation, ExportSurface::Matching)]),
    Exit::new("public", &[Question::Export(ClientKind::Anyone, None)]),
    Exit { is_outside: false, ..Exit::new("our own people", &[Question::Serve]) },
    Exit { is_outside: false, ..Exit::new("our own systems", &[TO_SYSTEM]) },
];

impl Exit {
    const fn new(name: &'static str, questions: &'static [Question]) -> Self {
        Self { name, is_outside: true, strictest: Tlp::Red, questions }
    }

    pub(super) fn actions(&self) -> impl Iterator<Item = PolicyAction> {
        self.questions.iter().map(|question| question.action())
    }

    /// Whether an attribute can have this value at this exit.
    pub(super) fn accepts(&self, name: &str, value: &Value) -> bool {
        let scenario = Scenario::from([(name.to_owned(), value.clone())]);
        self.questions.iter().all(|question| question.read(&scenario).is_some())
    }

    /// The inputs of its questions, without the attributes that mean nothing here. `None` if it is never asked in this scenario.
    pub(super) fn build_inputs(&self, scenario: &Scenario) -> Option<Vec<DecisionInput>> {
        let mut scenario = scenario.clone();
        scenario.retain(|name, value| !name.starts_with("principal.") || self.accepts(name, value));

        // A hub releases only its own objects.
        let is_asked =
            |input: &DecisionInput| input.question != PolicyAction::Release || input.situation.object.origin.is_none();
        self.questions.iter().map(|question| question.read(&scenario).filter(is_asked)).collect()
    }
}

impl Question {
    const fn by(client: ClientKind, surface: ExportSurface) -> Self {
        Self::Export(client, Some(surface))
    }

    const fn action(self) -> PolicyAction {
        match self {
            Self::Hub | Self::Bridge => PolicyAction::Release,
            Self::Serve => PolicyAction::Serve,
            Self::Export(..) => PolicyAction::Export,
        }
    }

    /// Writes the question as a test case, and reads it. The baseline permits as much as it can in the defaults.
    fn read(self, scenario: &Scenario) -> Option<DecisionInput> {
        let principal = match self {
            Self::Hub | Self::Bridge => json!({ "country": OTHER_COUNTRY, "named": true, "groups": [GROUP] }),
            Self::Serve => json!({ "kind": ClientKind::Person.word() }),
            Self::Export(kind, _) => json!({ "kind": kind.word(), "needToKnow": true }),
        };
        let mut case = json!({
            "question": self.action().action(),
            "expect": "held",
            "principal": principal,
            "resource": { "tlp": "CLEAR", "pap": "CLEAR" },
            "context": { "ownCountry": OWN_COUNTRY, "addressedGroups": [GROUP], "surface": ExportSurface::Misp.word() },
        });

        let fixed = match self {
            Self::Bridge => Some(("principal.roles", json!(["bridge"]))),
            Self::Export(_, Some(surface)) => Some(("context.surface", json!(surface.word()))),
            _ => None,
        };
        let varied = scenario.iter().map(|(name, value)| (name.as_str(), value.clone()));
        for (name, value) in varied.chain(fixed) {
            let (variable, attribute) = name.split_once('.')?;
            let table: &mut Map<String, Value> = case.get_mut(variable)?.as_object_mut()?;
            table.insert(attribute.to_owned(), value);
        }

        PolicyTestCase::read(case.as_object()?).ok().map(|case| case.input)
    }
}
