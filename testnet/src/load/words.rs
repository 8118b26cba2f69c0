//! Measures the cost of the word index, by publishing equally large events with and without indexable words.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;

use super::events::{self, KILOBYTE_ATTRIBUTES};
use crate::topology::HubSite;

/// Both kinds take turns, so that a growing store slows them equally.
const TURNS: usize = 4;

/// Events published in a second.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct WordIndexBenchResults {
    pub(crate) with_words_per_s: f64,
    pub(crate) without_words_per_s: f64,
}

/// Publishes `count` events of each kind.
pub(super) async fn measure_word_index_cost(site: &HubSite, count: usize) -> Result<WordIndexBenchResults> {
    let each = count.div_ceil(TURNS);
    let mut times = [Duration::ZERO; 2];
    for turn in 0..2 * TURNS {
        // ABBA order, so that neither kind always runs later.
        let has_words = matches!(turn % 4, 0 | 3);
        let first = turn * each;
        let began = Instant::now();
        events::publish_in_batches(site, first..first + each, |n| build_event(n, has_words)).await?;
        times[usize::from(has_words)] += began.elapsed();
    }
    let [without_words_per_s, with_words_per_s] = times.map(|time| (each * TURNS) as f64 / time.as_secs_f64());
    Ok(WordIndexBenchResults { with_words_per_s, without_words_per_s })
}

fn build_event(number: usize, has_words: bool) -> String {
    let written = |text: &str| if has_words { text.to_owned() } else { "-".repeat(text.len()) };
    let title = written(&events::format_event_title(number));
    let comment = written("landing page");
    events::build_event_with_texts(number, KILOBYTE_ATTRIBUTES, &title, &comment, &[])
}
