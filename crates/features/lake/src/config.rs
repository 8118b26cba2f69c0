//! The `[[lake]]` sections of the configuration.

use std::path::PathBuf;

use cresset_gateway::outbound_section;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use crate::error::LakeError;
use crate::target::{Bucket, Directory, LakeTarget};

/// Self-hosted servers accept this region unless they are configured otherwise.
const REGION: &str = "us-east-1";

outbound_section! {
    /// A data lake that the hub keeps up to date.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct LakeConfig {
        /// The lake's name in status output and metrics.
        pub name: String,
        /// The kind of data to export.
        #[serde(default)]
        pub content: LakeContent,
        /// Name or id of the account whose visible data is exported.
        pub account: Option<String>,
        /// A directory, in place of `url`.
        pub directory: Option<PathBuf>,
        /// The URL of an S3 bucket.
        pub url: Option<String>,
        /// A folder in the bucket.
        pub prefix: Option<String>,
        /// The bucket's region.
        pub region: Option<String>,
        /// The id of the S3 access key.
        pub access_key: Option<String>,
        /// File with the secret of that key.
        pub key_file: Option<PathBuf>,
        /// Seconds between updates.
        #[serde(default = "default_interval", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
    }
    paths: directory, key_file
}

/// The kind of data in a lake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LakeContent {
    /// All data that the account may export.
    #[default]
    Tables,
    /// Only exportable data that policy permits for model training.
    Training,
    /// The hub's own log, which holds no content.
    Log,
}

/// An invalid `[[lake]]` section.
#[derive(Debug, Error)]
#[error("[[lake]] `{name}`: {problem}")]
pub struct ConfigError {
    name: String,
    problem: String,
}

/// Validates the sections and reads the files that they refer to, without network access.
pub fn check_config(lakes: &[LakeConfig]) -> Result<(), ConfigError> {
    for (position, lake) in lakes.iter().enumerate() {
        let invalid = |problem: String| ConfigError { name: lake.name.clone(), problem };
        lake.validate(lakes.get(..position).unwrap_or_default()).map_err(|error| invalid(error.to_string()))?;
        lake.open_target(&CancellationToken::new()).map_err(|error| invalid(error.to_string()))?;
    }
    Ok(())
}

impl LakeConfig {
    /// The directory, or the URL with the prefix.
    pub fn location(&self) -> String {
        match (&self.directory, &self.url) {
            (Some(directory), _) => directory.components().collect::<PathBuf>().display().to_string(),
            (None, url) => {
                let url = url.as_deref().unwrap_or_default().trim_end_matches('/');
                format!("{url}/{}", self.prefix()).trim_end_matches('/').to_owned()
            }
        }
    }

    /// Validates one `[[lake]]` section of the configuration, which exports data to a directory or an S3 bucket.
    /// `others` are the sections that it must not conflict with. Returns the first mistake that it finds.
    pub(crate) fn validate(&self, others: &[Self]) -> Result<(), LakeError> {
        // The name identifies the lake in status output and metrics, so it must be plain and unique.
        if self.name.is_empty() || !has_only_plain_characters(&self.name) {
            return Err(LakeError::Setting("`name` must consist of letters, digits, `.`, `_` and `-`"));
        }
        if others.iter().any(|other| other.name == self.name) {
            return Err(LakeError::Setting("another [[lake]] has this name"));
        }

        // Tables hold what one account may see, so they need an account. The hub's log is the same for everybody.
        if self.content != LakeContent::Log && self.account.is_none() {
            return Err(LakeError::Setting("`account` is missing"));
        }
        if self.content == LakeContent::Log && self.account.is_some() {
            return Err(LakeError::Setting("the log is public and takes no `account`"));
        }

        // Check where to export, and how often (`every` is in seconds).
        if self.directory.is_none() && self.url.is_none() {
            return Err(LakeError::Setting("`directory` or `url` is missing"));
        }
        if self.directory.is_some() && self.has_s3_settings() {
            return Err(LakeError::Setting("`directory` cannot be combined with the settings of S3"));
        }
        if !self.prefix().is_empty() && !self.prefix().split('/').all(is_valid_folder_name) {
            return Err(LakeError::Setting(
                "folder names in `prefix` must consist of letters, digits, `.`, `_` and `-`",
            ));
        }

        if self.every == 0 {
            return Err(LakeError::Setting("`every` must be at least 1s"));
        }

        // Whoever can read the outer of two nested lakes could read both.
        if others.iter().any(|other| other.overlaps(&self.location())) {
            return Err(LakeError::Setting("its location overlaps another [[lake]]"));
        }
        Ok(())
    }

    fn has_s3_settings(&self) -> bool {
        let values = [&self.url, &self.prefix, &self.region, &self.access_key, &self.proxy];
        let files = [&self.key_file, &self.ca, &self.certificate, &self.key];
        values.iter().any(|value| value.is_some()) || files.iter().any(|file| file.is_some())
    }

    /// Whether one location contains the other, so that access to the outer one would expose both.
    pub(crate) fn overlaps(&self, location: &str) -> bool {
        let one = format!("{}/", self.location());
        let other = format!("{location}/");
        one.starts_with(&other) || other.starts_with(&one)
    }

    /// Opens the target. Rereads the secret, so that it can be rotated without a restart. Cancelling `stop` aborts requests.
    pub(crate) fn open_target(&self, stop: &CancellationToken) -> Result<Box<dyn LakeTarget>, LakeError> {
        match (&self.directory, &self.url, &self.access_key, &self.key_file) {
            (Some(directory), ..) => Ok(Box::new(Directory(directory.clone()))),
            (None, Some(url), Some(access_key), Some(key_file)) => {
                let egress = self.egress();
                let region = self.region.as_deref().unwrap_or(REGION);
                Ok(Box::new(Bucket::new(url, self.prefix(), region, (access_key, key_file), &egress, stop)?))
            }
            _ => Err(LakeError::Setting("`url` needs `access_key` and `key_file`")),
        }
    }

    fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default().trim_matches('/')
    }
}

fn has_only_plain_characters(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_valid_folder_name(name: &str) -> bool {
    has_only_plain_characters(name) && !["", ".", ".."].contains(&name)
}

const fn default_interval() -> u64 {
    30
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(sections: Value) -> String {
        let lakes: Vec<LakeConfig> = serde_json::from_value(sections).unwrap();
        check_config(&lakes).err().map_or_default(|error| error.to_string())
    }

    #[test]
    fn each_bad_setting_is_named() {
        let url = "https://s3.example/bucket";
        for (section, expected) in [
            (json!({ "name": "a b", "account": "x", "directory": "/a" }), "`name` must"),
            (json!({ "name": "a", "directory": "/a" }), "[[lake]] `a`: `account` is missing"),
            (json!({ "name": "a", "account": "x", "content": "log", "directory": "/a" }), "takes no `account`"),
            (json!({ "name": "a", "account": "x" }), "`directory` or `url`"),
            (json!({ "name": "a", "account": "x", "directory": "/a", "url": url }), "cannot be combined"),
            (json!({ "name": "a", "account": "x", "url": url, "prefix": "a/../b" }), "`prefix` must"),
            (json!({ "name": "a", "account": "x", "directory": "/a", "every": "0" }), "`every`"),
            (json!({ "name": "a", "account": "x", "url": url }), "needs `access_key` and `key_file`"),
            (json!({ "name": "a", "account": "x", "url": url, "access_key": "k", "key_file": "/none" }), "`/none`"),
        ] {
            let error = check(json!([section]));
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn lakes_have_names_and_locations_of_their_own() {
        let lake = |name: &str, directory: &str| json!({ "name": name, "account": "x", "directory": directory });
        assert_eq!(check(json!([lake("a", "/lake/a"), lake("b", "/lake/ab")])), "");
        assert!(check(json!([lake("a", "/lake/a"), lake("a", "/lake/b")])).contains("has this name"));
        assert!(check(json!([lake("a", "/lake/a/b"), lake("b", "/lake/./a/")])).contains("overlaps"));
    }
}
