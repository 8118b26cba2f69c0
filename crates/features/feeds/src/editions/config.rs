//! The `[[list]]` sections of the configuration.

use std::collections::BTreeSet;
use std::path::PathBuf;

use axum::http::HeaderName;
use cresset_gateway::connector::check_key_placeholder;
use cresset_gateway::outbound_section;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::feed::FeedOptions;
use cresset_interop::{KnownFeeds, ListOptions};
use serde::Deserialize;
use url::Url;

/// The largest list that the importer reads.
pub(super) const LIST_BYTES_MAX: usize = 64 << 20;

outbound_section! {
    /// `[[list]]`: a list of indicators at a URL, which the hub publishes as a feed of its operators.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ListSourceConfig {
        /// The name of the feed.
        pub name: String,
        /// Where the list is; the address of the known feed with this name if absent.
        #[serde(default)]
        pub url: String,
        /// Seconds between downloads.
        #[serde(default = "default_interval_s", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
        /// A file with the value of the header `key_header`, or of `{key}` in `url`.
        pub key_file: Option<PathBuf>,
        /// The header that carries the key; `Authorization` if absent.
        pub key_header: Option<String>,
        /// The feed's title; its name if absent.
        pub title: Option<String>,
        /// The TLP of a list that states none.
        pub label: Option<String>,
        /// The PAP of a list that states none.
        pub pap: Option<String>,
        /// Sharing groups to address.
        #[serde(default)]
        pub groups: Vec<String>,
        /// Hubs to address.
        #[serde(default)]
        pub to: Vec<String>,
        /// What columns mean, each as `NAME=MEANING`.
        #[serde(default)]
        pub columns: Vec<String>,
        /// The code page of a list that is not Unicode.
        pub encoding: Option<String>,
        /// By how many per cent an edition may be shorter than the last.
        pub max_drop: Option<u8>,
        /// The retention class or period of each edition.
        pub retention: Option<String>,
    }
    paths: key_file
}

const fn default_interval_s() -> u64 {
    3_600
}

impl ListSourceConfig {
    /// Completes a section without `url` from the known feed of its name. `states_interval` says whether it has `every`.
    ///
    /// # Errors
    /// Says that the feed is not known, or has no address.
    pub fn apply_known_feed(&mut self, known: &KnownFeeds, states_interval: bool) -> Result<(), String> {
        if !self.url.is_empty() {
            return Ok(());
        }

        let invalid = |reason: &str| format!("[[list]] `{}` cannot be used: {reason}", self.name);
        let feed = known
            .get(&self.name)
            .ok_or_else(|| invalid("it needs `url`, or a name that `cresset hub config feeds` shows"))?;
        self.url = feed.url.clone().ok_or_else(|| invalid("this known feed has no public address; add `url`"))?;
        if !states_interval && let Some(every) = &feed.every {
            self.every = cresset_hub::duration::parse_seconds(every).map_err(|reason| invalid(&reason))?;
        }

        // An attacker can notice blocking. That gives nothing away about a public list, but it may about a restricted one.
        let label = self.label.as_deref().unwrap_or_default().to_ascii_lowercase();
        if matches!(label.trim_start_matches("tlp:"), "clear" | "white" | "green") {
            self.pap.get_or_insert_with(|| "green".to_owned());
        }
        Ok(())
    }

    /// Validates all sections. The error names the invalid one and the reason.
    pub fn check_all(sources: &[Self]) -> Result<(), String> {
        let mut names = BTreeSet::new();
        sources.iter().try_for_each(|source| {
            let is_unique = names.insert(source.name.to_ascii_lowercase());
            let checked =
                if is_unique { source.validate() } else { Err("another section has the same name".to_owned()) };
            checked.map_err(|reason| format!("[[list]] `{}` cannot be used: {reason}", source.name))
        })
    }

    fn validate(&self) -> Result<(), String> {
        check_key_placeholder(&self.parse_url()?, self.key_file.is_some())?;
        self.parse_key_header()?;
        FeedOptions::parse(&self.name, self.pap.as_deref()).map_err(|error| error.cause)?;
        ListOptions::parse(self.columns.iter().map(String::as_str), self.encoding.as_deref())
            .map_err(|error| error.cause)?;
        parse_intake_options(self.label.as_deref(), None).map_err(|error| error.message)?;

        if self.max_drop > Some(100) {
            return Err("invalid `max_drop`: expected 0 to 100 per cent".to_owned());
        }
        if self.every == 0 {
            return Err(
                "with `every = \"0\"` it would never be fetched; use `cresset publish --feed` instead".to_owned()
            );
        }
        Ok(())
    }

    pub(super) fn parse_url(&self) -> Result<Url, &'static str> {
        let url = Url::parse(&self.url).ok().filter(|url| url.scheme() == "https" && !url.authority().contains('@'));
        url.ok_or("invalid `url`: expected https://HOST/PATH, without a user name")
    }

    pub(super) fn parse_key_header(&self) -> Result<Option<HeaderName>, &'static str> {
        let Some(name) = &self.key_header else { return Ok(None) };
        name.parse().map(Some).map_err(|_| "invalid `key_header`: expected the name of an HTTP header")
    }

    pub(super) fn to_publish_query(&self) -> PublishQuery {
        PublishQuery {
            feed: Some(self.name.clone()),
            title: self.title.clone(),
            label: self.label.clone(),
            pap: self.pap.clone(),
            group: Some(self.groups.join(",")),
            to: Some(self.to.join(",")),
            columns: Some(self.columns.join("\n")),
            encoding: self.encoding.clone(),
            max_drop: self.max_drop,
            retention: self.retention.clone(),
            ..PublishQuery::default()
        }
    }
}
