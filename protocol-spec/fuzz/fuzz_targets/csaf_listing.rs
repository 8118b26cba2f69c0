//! What a CSAF provider offers. The parts of the input are the `distributions` of its metadata, a ROLIE feed and `changes.csv`.
#![no_main]

extern crate self as cresset_gateway;

mod parts;
mod seeds;

use libfuzzer_sys::fuzz_target;

/// Stands in for the part of the gateway that keeps a source's key out of messages. This provider has no key.
mod connector {
    #[derive(Debug, Default)]
    pub struct Redactor;

    impl Redactor {
        pub fn redact(&self, message: &str) -> String {
            message.to_owned()
        }
    }
}

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/csaf/src/fetch"]
mod fetch {
    mod listing;
    mod locations;
    mod report;

    use futures::FutureExt;

    pub fn count_advisories(input: &[u8]) -> usize {
        let [distributions, feed, changes] = crate::parts::split(input);
        let Ok(distributions) = serde_json::from_slice(distributions) else { return 0 };
        let url = "https://vendor.example/csaf/provider-metadata.json".parse().expect("a URL");
        let provider = source::RemoteProvider { url, distributions, feed, changes };

        let mut summary = report::FetchSummary::new("vendor", crate::connector::Redactor);
        let listed = listing::list_advisories(&provider, Some(jiff::civil::date(2026, 1, 1)), &mut summary);
        let listed = listed.now_or_never().expect("the files are in memory");
        summary.summarise_faults();
        listed.map_or(0, |(advisories, _)| advisories.len())
    }

    /// Stands in for the downloads, and answers them from the input.
    mod source {
        use serde::de::DeserializeOwned;
        use url::Url;

        use super::error::{FetchError, Result};

        pub(super) struct RemoteProvider<'a> {
            pub url: Url,
            pub distributions: Vec<super::locations::Distribution>,
            pub feed: &'a [u8],
            pub changes: &'a [u8],
        }

        impl RemoteProvider<'_> {
            pub async fn download_json<T: DeserializeOwned>(&self, _url: &Url, _bytes_max: usize) -> Result<T> {
                serde_json::from_slice(self.feed).map_err(|error| FetchError::Invalid(error.to_string()))
            }

            pub async fn download(&self, _url: &Url, _bytes_max: usize) -> Result<Vec<u8>> {
                Ok(self.changes.to_vec())
            }
        }
    }

    /// Stands in for the errors, which include those of the database.
    mod error {
        pub type Result<T, E = FetchError> = std::result::Result<T, E>;

        #[derive(Debug, thiserror::Error)]
        #[error("{self:?}")]
        pub enum FetchError {
            Outbound(String),
            Status { status: u16 },
            Invalid(String),
        }

        impl FetchError {
            pub fn is_throttled(&self) -> bool {
                false
            }
        }
    }
}

const FEEDS: &[u8] =
    br#"[{"rolie":{"feeds":[{"tlp_label":"WHITE","url":"white.json"},{"tlp_label":"AMBER","url":"/amber.json"}]}}]"#;
const DIRECTORIES: &[u8] =
    br#"[{"directory_url":"https://vendor.example/white/"},{"directory":{"tlp_label":"GREEN","url":"green"}}]"#;
const FEED: &[u8] = br#"{"feed":{"entry":[{"updated":"2026-03-01T12:00:00Z","content":{"src":"2026/a.json"},
"link":[{"rel":"hash","href":"2026/a.json.sha256"},{"rel":"signature","href":"https://keys.example/a.asc"}]},{}]}}"#;
const CHANGES: &[u8] = b"\"2026/a.json\",\"2026-03-01T12:00:00Z\"\r\n2025/b.json,2025-03-01T12:00:00+01:00\nc\n";

fuzz_target!(init: seeds::write("csaf_listing", &build_seeds()), |data: &[u8]| {
    fetch::count_advisories(data);
});

fn build_seeds() -> Vec<Vec<u8>> {
    let seeds = vec![parts::join(&[FEEDS, FEED]), parts::join(&[DIRECTORIES, b"", CHANGES])];
    assert!(seeds.iter().all(|seed| fetch::count_advisories(seed) > 0), "the seeds are valid");
    seeds
}
