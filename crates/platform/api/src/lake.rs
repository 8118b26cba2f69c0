//! The data lake.

use cresset_lake::LakeStatus;
use serde::{Deserialize, Serialize};

/// The lakes in the configuration.
#[derive(Debug, Serialize, Deserialize)]
pub struct LakeList {
    /// In the order of the configuration.
    pub lakes: Vec<LakeStatus>,
}
