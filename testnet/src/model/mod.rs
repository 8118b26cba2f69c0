//! The model test: real hubs go through changes, disturbances and restrictions, and a reference model says who may then see what.
//!
//! `docs/contributing/model-test.md` explains how to run and extend it.

mod clock;
#[cfg(test)]
mod commands;
mod compare;
mod consortium;
mod copies;
mod deliveries;
mod disturb;
mod documents;
mod generate;
mod hubs;
mod idle;
mod marker;
mod outputs;
mod perform;
mod polling;
mod reference;
mod rules;
mod sequence;
mod shrink;
mod step;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args, ValueEnum};

use self::consortium::Platform;
use self::generate::{Generator, filter_possible_steps};
use self::sequence::Finding;
use self::step::{Disturbance, Step, to_word};
use crate::postgres::Server;
use crate::process::Programs;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("sequences").required(true).multiple(true))]
pub(crate) struct ModelOptions {
    /// Run this share of all ordered triples of a change, a disturbance and a restriction.
    #[arg(long, group = "sequences", value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    triples: Option<u8>,
    /// Run this share of all ways in which two disturbances overlap, each with every restriction.
    #[arg(long, group = "sequences", value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    overlaps: Option<u8>,
    /// Run only the Kth of N equal parts of those overlaps.
    #[arg(long, value_name = "K/N", requires = "overlaps", value_parser = parse_part)]
    part: Option<Part>,
    /// Run random sequences with at least this many steps in all.
    #[arg(long, group = "sequences", value_name = "STEPS")]
    random: Option<usize>,
    /// Run the steps in these files, as a failure prints them.
    #[arg(long, group = "sequences", value_name = "FILE", num_args = 1..)]
    replay: Vec<PathBuf>,
    /// Decides the formats and labels of the triples, their share, and the random steps.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Use only these disturbances, separated by commas.
    #[arg(long, value_name = "DISTURBANCES", value_delimiter = ',')]
    only: Vec<Disturbance>,
    /// Keep the hubs' state in a PostgreSQL server that the test starts.
    #[arg(long)]
    postgres: bool,
    /// Directory with the programs of an earlier release, which the disturbed recipient runs.
    #[arg(long, value_name = "DIRECTORY")]
    recipient: Option<PathBuf>,
    /// Run only the generated sequences with these names, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    sequence: Vec<String>,
    /// List the faults of all sequences, instead of shrinking the first one.
    #[arg(long)]
    keep_going: bool,
    /// Print the steps of the sequences, instead of running them.
    #[arg(long)]
    print: bool,
}

#[derive(Clone, Copy, Debug)]
struct Part {
    /// Counted from 0.
    position: usize,
    count: usize,
}

fn parse_part(text: &str) -> Result<Part> {
    let (number, count) = text.split_once('/').context("expected two numbers, such as 1/4")?;
    let (number, count): (usize, usize) = (number.parse()?, count.parse()?);
    ensure!((1..=count).contains(&number), "the first number must be from 1 to the second");
    Ok(Part { position: number - 1, count })
}

struct Sequence {
    name: String,
    steps: Vec<Step>,
}

/// Runs the sequences that `options` selects, each on new hubs, and fails if the hubs differ from the model.
pub(crate) fn run(directory: &Path, options: &ModelOptions) -> Result<()> {
    let sequences = load_and_generate_sequences(options)?;
    std::fs::create_dir(directory).with_context(|| format!("cannot create `{}`", directory.display()))?;
    if options.print {
        for Sequence { name, steps } in &sequences {
            println!("# {name}");
            steps.iter().for_each(|step| println!("{step}"));
        }
        return Ok(());
    }

    let server = if options.postgres { Some(Server::start(&directory.join("postgres"))?) } else { None };
    let programs = Programs::locate_without_token()?;
    let recipient = Programs::from_directory(options.recipient.as_deref().unwrap_or(programs.directory()))?;
    let mut platform = Platform::new(directory, programs, recipient, server.as_ref().map(Server::address))?;

    let mut failed = 0;
    for sequence in &sequences {
        if let Err(error) = run_sequence_and_report(directory, &mut platform, sequence, options) {
            println!("{} FAILS with --seed {}: {error:#}", sequence.name, options.seed);
            failed += 1;
            ensure!(options.keep_going, "the hubs differ from the model");
        }
    }
    ensure!(failed == 0, "the hubs differ from the model in {failed} of {} sequences", sequences.len());

    let steps: usize = sequences.iter().map(|sequence| sequence.steps.len()).sum();
    let objects: usize = sequences.iter().map(Sequence::count_objects).sum();
    println!("The hubs agree with the model: {steps} steps on {objects} objects, seed {}.", options.seed);
    Ok(())
}

impl Sequence {
    fn count_objects(&self) -> usize {
        let objects =
            self.steps.iter().filter_map(|step| if let Step::Act(object, _) = step { Some(object) } else { None });
        BTreeSet::from_iter(objects).len()
    }

    fn read(file: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(file)?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let written = lines.map(str::parse).collect::<Result<Vec<Step>>>()?;

        // A step that is skipped would test nothing.
        let steps = filter_possible_steps(&written);
        for (position, step) in written.iter().enumerate() {
            ensure!(steps.get(position) == Some(step), "step {}, `{step}`, is not possible there", position + 1);
        }
        Ok(Self { name: file.file_stem().unwrap_or_default().to_string_lossy().into_owned(), steps })
    }
}

/// Collects the replayed sequences, the triples and the random sequences that `options` asks for.
fn load_and_generate_sequences(options: &ModelOptions) -> Result<Vec<Sequence>> {
    let mut sequences = Vec::new();
    for file in &options.replay {
        sequences.push(Sequence::read(file).with_context(|| format!("cannot replay `{}`", file.display()))?);
    }

    let disturbances = if options.only.is_empty() { Disturbance::value_variants() } else { &options.only };
    if let Some(percent) = options.triples {
        sequences.extend(generate_action_pair_sequences(options.seed, disturbances, percent)?);
    }
    if let Some(percent) = options.overlaps {
        sequences.extend(generate_overlap_sequences(options, disturbances, percent)?);
    }
    sequences.extend(generate_random_sequences(options.seed, disturbances, options.random.unwrap_or_default())?);

    // A misspelt name must fail, or the test would pass without running anything.
    for name in &options.sequence {
        ensure!(sequences.iter().any(|sequence| sequence.name == *name), "these options give no sequence `{name}`");
    }
    sequences.retain(|sequence| options.sequence.is_empty() || options.sequence.contains(&sequence.name));
    Ok(sequences)
}

/// Generates the sequences that cover `percent` of the triples of each disturbance.
fn generate_action_pair_sequences(seed: u64, disturbances: &[Disturbance], percent: u8) -> Result<Vec<Sequence>> {
    let mut sequences = Vec::new();
    for disturbance in disturbances {
        let name = to_word(disturbance);
        let parts =
            Generator::new(seed, &name).generate_disturbed_action_pair_sequences(*disturbance, percent.into())?;
        for (part, steps) in (1..).zip(parts) {
            sequences.push(Sequence { name: format!("{name}-{part}"), steps });
        }
    }
    Ok(sequences)
}

/// Generates a sequence for `percent` of the overlaps. Its name has the disturbances, and says whether the first ends first.
fn generate_overlap_sequences(
    options: &ModelOptions,
    disturbances: &[Disturbance],
    percent: u8,
) -> Result<Vec<Sequence>> {
    let frames = Generator::new(options.seed, "overlaps").choose_overlaps(disturbances, percent.into())?;
    let part = options.part.unwrap_or(Part { position: 0, count: 1 });

    let mut sequences = Vec::new();
    for frame in frames.into_iter().skip(part.position).step_by(part.count) {
        let words = Vec::from_iter(frame.iter().filter_map(|step| Some(to_word(&step.begun()?))));
        let name = words.join(if frame.contains(&Step::EndFirst) { "-into-" } else { "-around-" });

        if options.sequence.is_empty() || options.sequence.contains(&name) {
            let steps = Generator::new(options.seed, &name).generate_overlap_steps(&frame)?;
            sequences.push(Sequence { name, steps });
        }
    }
    Ok(sequences)
}

/// Generates random sequences until they have `wanted_steps` steps together.
fn generate_random_sequences(seed: u64, disturbances: &[Disturbance], wanted_steps: usize) -> Result<Vec<Sequence>> {
    let mut sequences = Vec::new();
    let mut missing_steps = wanted_steps;
    while missing_steps > 0 {
        let name = format!("random-{}", sequences.len() + 1);
        let steps = Generator::new(seed, &name).generate_random_steps(disturbances, missing_steps)?;
        missing_steps = missing_steps.saturating_sub(steps.len());
        sequences.push(Sequence { name, steps });
    }
    Ok(sequences)
}

/// Keeps the files of a sequence that fails.
fn run_sequence_and_report(
    directory: &Path,
    platform: &mut Platform,
    sequence: &Sequence,
    options: &ModelOptions,
) -> Result<()> {
    let Sequence { name, steps } = sequence;
    let began = Instant::now();
    let findings = sequence::run(&directory.join(name), platform, steps)?;
    println!("{name}: {} steps on {} objects in {:.0?}", steps.len(), sequence.count_objects(), began.elapsed());

    for finding in &findings {
        println!(
            "  {:?}: {}\n    {}",
            finding.0.kind,
            finding.0.detail,
            format_summary(&list_steps_leading_to_fault(finding, steps))
        );
    }
    if let Some(first) = findings.first()
        && !options.keep_going
    {
        shrink_and_print_failure(&directory.join("shrinking"), platform, first, steps)?;
    }
    ensure!(findings.is_empty(), "{} objects have a fault", findings.len());
    Ok(std::fs::remove_dir_all(directory.join(name))?)
}

fn list_steps_leading_to_fault((fault, begun): &Finding, steps: &[Step]) -> Vec<Step> {
    shrink::filter_steps_for_object(fault.object, &steps[..steps.len().min(*begun)])
}

/// The steps of one object on one line.
fn format_summary(steps: &[Step]) -> String {
    let mut subject = String::new();
    let mut words = Vec::new();
    for step in steps {
        match step {
            Step::Act(object, action) => {
                subject = object.to_string();
                words.push(to_word(action));
            }
            _ => words.push(step.to_string()),
        }
    }
    format!("{subject}: {}", words.join(", "))
}

fn shrink_and_print_failure(
    directory: &Path,
    platform: &mut Platform,
    finding: &Finding,
    steps: &[Step],
) -> Result<()> {
    let mut fails = |steps: &[Step]| {
        let findings = sequence::run(directory, platform, steps)?;
        std::fs::remove_dir_all(directory)?;
        Ok(findings.iter().any(|(fault, _)| fault.kind == finding.0.kind))
    };

    let alone = filter_possible_steps(&list_steps_leading_to_fault(finding, steps));
    if !fails(&alone)? {
        println!("The first fault depends on timing or on other objects. Replay the file `steps` of the sequence.");
        return Ok(());
    }

    let shortest = shrink::shrink(&alone, fails)?;
    println!("The shortest steps to the first fault, for --replay:");
    shortest.iter().for_each(|step| println!("  {step}"));
    Ok(())
}
