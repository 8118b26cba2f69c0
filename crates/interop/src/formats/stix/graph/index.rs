//! The nodes of a document, indexed by position, id and role.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::PathStep;

use super::node::Node;

/// The roles in which a document refers to ids, whether or not it contains their objects.
#[derive(Default)]
pub(super) struct ReferenceRoles {
    /// The members and authors of its reports, and what those contain.
    pub(super) reported: HashSet<ObjectUuid>,
    pub(super) creators: HashSet<ObjectUuid>,
    /// The ids referred to by objects that may quote them, such as notes.
    pub(super) discussed: HashSet<ObjectUuid>,
    pub(super) translated: HashSet<ObjectUuid>,
    /// See [`Graph::independent_ids`].
    pub(super) independent: HashSet<ObjectUuid>,
}

/// The STIX objects of one document.
#[derive(Default)]
pub struct Graph {
    pub(super) nodes: Vec<Node>,
    /// The position in `nodes` of each member of `objects`.
    pub(super) members: HashMap<PathStep, usize>,
    /// The positions of the versions of each id.
    pub(super) versions: HashMap<ObjectUuid, Vec<usize>>,
    /// The positions of the nodes that refer to each id.
    pub(super) referrers: HashMap<ObjectUuid, Vec<usize>>,
    pub(super) has_bundle_marking: bool,
    pub(super) roles: OnceLock<ReferenceRoles>,
}
