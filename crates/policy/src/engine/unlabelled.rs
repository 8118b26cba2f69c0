//! Default TLP labels for unlabelled content.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;

use super::{Engine, collect_deciding_rule_ids};

/// The Cedar action whose rules assign a default TLP to unlabelled content.
pub(super) const LABEL: &str = "label";

impl Engine {
    /// The default TLP for a source's unlabelled content: the strictest among the matching rules. It is AMBER+STRICT if no rule
    /// matches or the source is empty, and RED if a rule fails to evaluate.
    pub fn default_tlp(&self, source: &str) -> Tlp {
        let source = normalise_source(source);
        if source.is_empty() {
            return Tlp::AmberStrict;
        }
        let Some(answer) = self.run_authorizer(&self.entity_builder.build_unlabelled_input(&source), LABEL, None)
        else {
            return Tlp::Red;
        };
        collect_deciding_rule_ids(&answer)
            .into_iter()
            .filter_map(|id| self.defaults.get(id).copied())
            .max()
            .unwrap_or(Tlp::AmberStrict)
    }

    /// Applies the source's default TLP to unlabelled units. Call this before planning or committing to the object.
    pub fn label(&self, object: &mut CtiObject) {
        if let Some(source) = &object.source {
            object.default_tlp(self.default_tlp(source));
        }
    }
}

/// Normalises a source name: trims it, and lower-cases it if it is a UUID.
pub(super) fn normalise_source(source: &str) -> String {
    let source = source.trim();
    let lowercase = source.to_ascii_lowercase();
    if ObjectUuid::parse_hyphenated(&lowercase).is_ok() { lowercase } else { source.to_owned() }
}
