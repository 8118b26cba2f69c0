//! The Cedar policy engine, release plans, and the decision records that auditors replay.
//!
//! [`Engine`] holds the shipped baseline and at most one consortium and one national bundle. It answers a
//! [`DecisionInput`]: question, marking class, principal and situation, as canonical bytes. [`plan::plan_release_in`] turns a
//! CTI object and its possible recipients into views; [`release::ReleaseAudit`] records the inputs and outcomes and
//! [`replay::replay`] evaluates them again.
//!
//! Invariants: the default is deny; a `forbid` overrides every `permit`; an evaluation error denies; layers above the baseline can
//! only tighten; the same input and bundles always give the same decision.
//!
//! Deliberately absent: clock, randomness and I/O (time is an input; [`source`] alone reads files), attribute values (only
//! marking classes are seen), formats and their labels (`cresset-interop` maps labels to markings, and a
//! [`Schema`](cresset_protocol::object::schema::Schema) gives fields their roles), rosters (a
//! [`plan::Recipient`] is a snapshot row), encryption and logs.
//!
//! # Example
//!
//! Ask the baseline what may go to a hub that the publisher has not named.
//!
//! ```
//! use cresset_policy::{DecisionContext, DecisionInput, Engine, HubPrincipal, MarkingClass};
//! use cresset_protocol::ids::{Country, HubId, UnixSeconds};
//! use cresset_protocol::membership::roster::{HubStatus, PqCustody};
//! use cresset_protocol::object::marking::{Marking, Tlp};
//!
//! let engine = Engine::baseline()?;
//! let context = DecisionContext::new(UnixSeconds(1_790_000_000), Country::parse("AT")?);
//! let recipient = HubPrincipal {
//!     hub: HubId([1; 16]),
//!     country: Country::parse("LU")?,
//!     jurisdiction: Country::parse("LU")?,
//!     status: HubStatus::Active,
//!     named: false,
//!     pq: PqCustody::Token,
//!     roles: Default::default(),
//!     groups: Default::default(),
//!     refused_by: Default::default(),
//! };
//!
//! for (tlp, is_permitted) in [(Tlp::Green, true), (Tlp::Red, false)] {
//!     let marking = MarkingClass::from(&Marking::new(tlp));
//!     let input = DecisionInput::release(marking, recipient.clone(), context.clone());
//!     assert_eq!(engine.decide(&input).is_permit(), is_permitted);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod bundle;
pub mod case;
mod cedar;
pub mod check;
mod condition;
pub mod decision;
pub mod detectors;
pub mod engine;
mod error;
pub mod explain;
pub mod history;
pub mod input;

pub mod plan;
pub mod release;
pub mod render;
pub mod replay;
pub mod sharing;
pub mod source;
mod statement;

pub use self::decision::{Decision, Obligation, Outcome, Rule};
pub use self::release::{Interventions, Overrides, ReleaseAudit};
pub use bundle::{Layer, PolicyBundle};
pub use engine::{Engine, EngineError};
pub use input::{
    Client, ClientKind, DecisionContext, DecisionInput, DetectorFindings, ExportSurface, HubPrincipal, Lane,
    MarkingClass, ObjectFacts, PolicyAction, Principal,
};
pub use plan::{Addressing, Ceiling, DeliveryMode, Recipient, ReleasePlan, plan_release_in};
pub use replay::{BundleSet, ReplayResult, replay};
pub use source::{PolicySourceText, SourceError};
