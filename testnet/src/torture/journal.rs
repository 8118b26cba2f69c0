//! Records each successful round as a line of JSON, so that an interrupted run can resume.

use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) struct Journal<R> {
    file: File,
    rounds: Vec<R>,
}

/// The first line.
#[derive(Serialize, Deserialize)]
struct RoundJournalHeader {
    seed: u64,
}

impl<R: Serialize + DeserializeOwned> Journal<R> {
    /// Opens the journal of a run, or begins one.
    pub(crate) fn open(path: &Path, seed: u64) -> Result<Self> {
        let text = if path.exists() { std::fs::read_to_string(path)? } else { String::new() };

        // An interrupted run may have left half a line.
        let complete_length = text.rfind('\n').map_or(0, |end| end + 1);
        let rounds = Self::parse_rounds(&text[..complete_length], path, seed)?;

        // Cut off the incomplete line, and continue from there.
        let mut file = File::options().create(true).write(true).truncate(false).open(path)?;
        file.set_len(complete_length as u64)?;
        file.seek(SeekFrom::End(0))?;
        let mut journal = Self { file, rounds };
        if complete_length == 0 {
            journal.write_json_line(&RoundJournalHeader { seed })?;
        }
        Ok(journal)
    }

    /// Parses the complete lines of the journal at `path`, whose header must name `seed`.
    fn parse_rounds(text: &str, path: &Path, seed: u64) -> Result<Vec<R>> {
        let name = path.display();
        let mut lines = text.lines();
        let Some(first_line) = lines.next() else { return Ok(Vec::new()) };

        let header: RoundJournalHeader = serde_json::from_str(first_line)?;
        if header.seed != seed {
            bail!("`{name}` belongs to seed {}\nhint: --seed {0}, or another --dir", header.seed);
        }
        let rounds = lines.map(serde_json::from_str).collect::<Result<_, _>>();
        rounds.with_context(|| format!("`{name}` was written by another version\nhint: use another --dir"))
    }

    pub(crate) fn rounds(&self) -> &[R] {
        &self.rounds
    }

    pub(crate) fn record_round(&mut self, round: R) -> Result<()> {
        self.write_json_line(&round)?;
        self.rounds.push(round);
        Ok(())
    }

    fn write_json_line(&mut self, line: &impl Serialize) -> Result<()> {
        let mut line = serde_json::to_vec(line)?;
        line.push(b'\n');
        self.file.write_all(&line).context("cannot write the journal")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_goes_on_behind_the_last_whole_round() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kill.jsonl");
        let mut journal = Journal::<u32>::open(&path, 7).unwrap();
        journal.record_round(10).unwrap();
        journal.record_round(11).unwrap();
        drop(journal);
        let text = std::fs::read(&path).unwrap();
        std::fs::write(&path, &text[..text.len() - 1]).unwrap();
        let mut journal = Journal::<u32>::open(&path, 7).unwrap();
        assert_eq!(journal.rounds(), [10]);
        journal.record_round(12).unwrap();
        assert_eq!(Journal::<u32>::open(&path, 7).unwrap().rounds(), [10, 12]);
        assert!(Journal::<u32>::open(&path, 8).is_err());
    }
}
