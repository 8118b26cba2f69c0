//! Transcripts: calls (`$ ...`), each followed by the facts of its response, one a line. `#` starts a comment line.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, Result, ensure};

/// What was observed of one response.
pub(super) type Facts = BTreeSet<String>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Transcript {
    /// Calls in order, with their facts.
    pub(super) steps: Vec<(String, Facts)>,
}

impl Transcript {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut steps: Vec<(String, Facts)> = Vec::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(call) = line.strip_prefix("$ ") {
                steps.push((call.to_owned(), Facts::new()));
            } else {
                let (_, facts) = steps.last_mut().with_context(|| format!("`{line}` comes before the first call"))?;
                facts.insert(line.to_owned());
            }
        }
        Ok(Self { steps })
    }

    /// Re-records the calls. `observe` gets each call with its previous facts, and returns the new ones.
    pub(super) fn rerecord_calls(&self, mut observe: impl FnMut(&str, &Facts) -> Result<Facts>) -> Result<Self> {
        let steps = self.steps.iter().map(|(call, facts)| Ok((call.clone(), observe(call, facts)?)));
        Ok(Self { steps: steps.collect::<Result<_>>()? })
    }

    /// Lists the facts missing from `later`, as `call: fact`. Additional facts are allowed.
    pub(super) fn list_missing_facts(&self, later: &Self) -> Vec<String> {
        let pairs = self.steps.iter().zip(&later.steps);
        let lost = pairs.flat_map(|((call, then), (_, now))| {
            then.iter().filter(|fact| !is_fact_satisfied(fact, now)).map(move |fact| format!("{call}: {fact}"))
        });
        lost.collect()
    }

    /// Adds a fact, given as `call: fact`, to the first such call. Returns whether there is one.
    pub(super) fn add_required_fact(&mut self, line: &str) -> bool {
        self.steps.iter_mut().any(|(call, facts)| {
            let fact = line.strip_prefix(call.as_str()).and_then(|rest| rest.strip_prefix(": "));
            facts.extend(fact.map(str::to_owned));
            fact.is_some()
        })
    }

    /// Fails if a pinned path is absent from the response, because the pin would then check nothing.
    pub(super) fn check_pinned_paths_exist(&self) -> Result<()> {
        for (call, facts) in &self.steps {
            let pins = call.split_once(" => ").map_or("", |(_, pins)| pins).split_whitespace();
            for pin in pins.filter(|pin| pin.starts_with('.')) {
                ensure!(facts.iter().any(|fact| fact.starts_with(pin)), "`{call}` gives no `{pin}`");
            }
        }
        Ok(())
    }

    pub(super) fn fact_count(&self) -> usize {
        self.steps.iter().map(|(_, facts)| facts.len()).sum()
    }
}

/// A field that was null only has to exist, unless it is pinned.
pub(super) fn is_fact_satisfied(fact: &str, now: &Facts) -> bool {
    if now.contains(fact) {
        return true;
    }

    let Some(path) = fact.strip_suffix(" null") else { return false };
    let is_pinned = path.ends_with(" =");
    let is_same_field = |other: &String| other.strip_prefix(path).is_some_and(|rest| rest.starts_with([' ', '.']));
    !is_pinned && now.iter().any(is_same_field)
}

impl fmt::Display for Transcript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# Recorded by `cresset-testnet release freeze`. Do not edit.")?;
        for (call, facts) in &self.steps {
            writeln!(f, "\n$ {call}")?;
            facts.iter().try_for_each(|fact| writeln!(f, "{fact}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_fact_is_reported_and_a_new_one_is_not() {
        let released = Transcript::parse("$ status\nexit 0\n.peers number\n$ peers\nexit 0\n").unwrap();
        let later = Transcript::parse("$ status\nexit 0\n.peers string\n$ peers\nexit 0\n.new bool\n").unwrap();
        assert_eq!(released.list_missing_facts(&later), ["status: .peers number"]);
        assert_eq!(Transcript::parse(&released.to_string()).unwrap(), released);
    }

    #[test]
    fn a_required_fact_must_hold_like_a_recorded_one() {
        let mut released = Transcript::parse("$ check\n$ check file\n").unwrap();
        assert!(released.add_required_fact("check file: exit 1") && !released.add_required_fact("status: exit 1"));
        let later = Transcript::parse("$ check\n$ check file\nexit 2\n").unwrap();
        assert_eq!(released.list_missing_facts(&later), ["check file: exit 1"]);
    }

    #[test]
    fn a_pinned_null_must_stay_null() {
        let released = Transcript::parse("$ poll => .error\n.error = null\n.next null\n").unwrap();
        let later = Transcript::parse("$ poll => .error\n.error = \"refused\"\n.next string\n").unwrap();
        assert_eq!(released.list_missing_facts(&later), ["poll => .error: .error = null"]);
    }

    #[test]
    fn a_pin_that_matches_nothing_is_refused() {
        assert!(Transcript::parse("$ show => .native\n.native.id = 1\n").unwrap().check_pinned_paths_exist().is_ok());
        assert!(Transcript::parse("$ show => .native\nexit 5\n").unwrap().check_pinned_paths_exist().is_err());
    }
}
