//! Generates sequences from a seed: all ordered triples, and random ones.

use std::ops::RangeInclusive;

use anyhow::{Result, anyhow};
use clap::ValueEnum;
use proptest::prelude::{Just, Strategy, prop_oneof};
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use sha2::{Digest, Sha256};

use super::reference::Model;
use super::step::{Action, Channel, Disturbance, FirstLabel, Format, Member, Object, Size, Step};

/// An erasure reads every object of its hub, so larger consortia cost more for each step.
const TRIPLES_PER_SEQUENCE: usize = 130;
/// Objects that are drawn for a triple before it counts as impossible, like a note on a withdrawn object.
const DRAWS_MAX: usize = 200;
/// The size of a random sequence, before its impossible steps are left out.
const RANDOM_ACTIONS: RangeInclusive<usize> = 100..=1_200;
const ACTIONS_PER_OBJECT: usize = 15;
const RANDOM_DISTURBANCES: usize = 4;

/// When an action happens, relative to the disturbance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Before,
    During,
    After,
}

type PlacedAction = (Phase, Object, Action);

pub(super) struct Generator {
    runner: TestRunner,
}

impl Generator {
    /// `part` keeps the sequences of one seed independent, so that each can be run alone.
    pub(super) fn new(seed: u64, part: &str) -> Self {
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &Sha256::digest(format!("{seed} {part}")));
        Self { runner: TestRunner::new_with_rng(Config::default(), random) }
    }

    fn draw<S: Strategy>(&mut self, strategy: S) -> Result<S::Value> {
        Ok(strategy.new_tree(&mut self.runner).map_err(|reason| anyhow!("{reason}"))?.current())
    }

    /// Each change and each restriction in each order around a disturbance, with one object for each triple.
    pub(super) fn triples(&mut self, disturbance: Disturbance, percent: usize) -> Result<Vec<Vec<Step>>> {
        use Phase::{After, Before, During};
        // The disturbance comes last, second or first. If it lasts, it covers the actions next to it.
        let placements = match disturbance.lasts() {
            true => [[Before, During], [During, After], [During, During]],
            false => [[Before, Before], [Before, After], [After, After]],
        };

        let mut triples = Vec::new();
        for change in Action::CHANGES {
            for restriction in Action::RESTRICTIONS {
                for actions in [[change, restriction], [restriction, change]] {
                    for phases in placements {
                        triples.extend(self.triple(triples.len() as u32, disturbance, phases, actions)?);
                    }
                }
            }
        }

        let mut triples = self.draw(Just(triples).prop_shuffle())?;
        triples.truncate((triples.len() * percent).div_ceil(100));
        Ok(triples.chunks(TRIPLES_PER_SEQUENCE).map(|chunk| around(disturbance, &chunk.concat())).collect())
    }

    /// Draws objects until both actions are possible with one.
    fn triple(
        &mut self,
        number: u32,
        disturbance: Disturbance,
        phases: [Phase; 2],
        actions: [Action; 2],
    ) -> Result<Option<Vec<PlacedAction>>> {
        for _ in 0..DRAWS_MAX {
            let object = self.draw(any_object(number))?;
            let mut placed = vec![(phases[0], object, actions[0]), (phases[1], object, actions[1])];
            if actions[0] != Action::Publish {
                placed.insert(0, (Phase::Before, object, Action::Publish));
            }

            let steps = around(disturbance, &placed);
            if possible_steps(&steps) == steps {
                return Ok(Some(placed));
            }
        }
        Ok(None)
    }

    /// Random actions on many objects, through several random disturbances.
    pub(super) fn random(&mut self, disturbances: &[Disturbance], wanted_steps: usize) -> Result<Vec<Step>> {
        // Up to two thirds of the drawn actions are impossible.
        let actions = (3 * wanted_steps).clamp(*RANDOM_ACTIONS.start(), *RANDOM_ACTIONS.end());
        let mut objects = Vec::new();
        for number in 0..(actions / ACTIONS_PER_OBJECT) as u32 {
            let can_be_published = |object: &Object| Model::default().apply(*object, Action::Publish).is_some();
            objects.push(self.draw(any_object(number).prop_filter("impossible", can_be_published))?);
        }

        let mut steps = Vec::new();
        for _ in 0..RANDOM_DISTURBANCES {
            let disturbance = self.draw(select(disturbances.to_vec()))?;
            self.add_actions(&objects, &mut steps)?;
            steps.push(Step::Begin(disturbance));
            if disturbance.lasts() {
                self.add_actions(&objects, &mut steps)?;
            }
            steps.push(Step::End);
        }
        self.add_actions(&objects, &mut steps)?;
        Ok(possible_steps(&steps))
    }

    fn add_actions(&mut self, objects: &[Object], steps: &mut Vec<Step>) -> Result<()> {
        // Most restrictions end an object's story, so milder actions come more often.
        const MILD: [Action; 4] = [Action::Edit, Action::Share, Action::RemoveValue, Action::FalsePositive];

        for _ in 0..objects.len() * ACTIONS_PER_OBJECT / (2 * RANDOM_DISTURBANCES) {
            let object = self.draw(select(objects.to_vec()))?;
            let action = self.draw(prop_oneof![3 => select(Action::value_variants()), 1 => select(&MILD[..])])?;
            let exists = steps.contains(&Step::Act(object, Action::Publish));
            steps.push(Step::Act(object, if exists { action } else { Action::Publish }));
        }
        Ok(())
    }
}

fn any_object(number: u32) -> impl Strategy<Value = Object> {
    let size = prop_oneof![11 => Just(Size::Small), 1 => Just(Size::Patched)];
    let first_label = prop_oneof![1 => Just(FirstLabel::Green), 2 => select(FirstLabel::value_variants())];
    let partner = select(&[Member::Lu, Member::Ee][..]);
    (select(Format::value_variants()), size, select(Channel::value_variants()), first_label, partner).prop_map(
        move |(format, size, channel, first_label, partner)| Object {
            number,
            format,
            size,
            channel,
            first_label,
            partner,
        },
    )
}

fn around(disturbance: Disturbance, actions: &[PlacedAction]) -> Vec<Step> {
    let of_phase = |wanted: Phase| {
        let in_phase = actions.iter().filter(move |(phase, ..)| *phase == wanted);
        in_phase.map(|(_, object, action)| Step::Act(*object, *action))
    };

    let mut steps = Vec::from_iter(of_phase(Phase::Before));
    steps.push(Step::Begin(disturbance));
    steps.extend(of_phase(Phase::During));
    steps.push(Step::End);
    steps.extend(of_phase(Phase::After));
    steps
}

/// The steps that are possible in their place, with an end for each disturbance.
pub(super) fn possible_steps(steps: &[Step]) -> Vec<Step> {
    let mut model = Model::default();
    let mut possible = Vec::new();
    for step in steps.iter().chain([&Step::End]) {
        model.advance_to(0);
        if !matches!(step, Step::Act(..)) && model.end().is_some() {
            possible.push(Step::End);
        }

        let is_possible = match *step {
            Step::Act(object, action) => model.apply(object, action).is_some(),
            Step::Begin(disturbance) => model.begin(disturbance),
            Step::End => false,
        };
        if is_possible {
            possible.push(*step);
        }
    }
    possible
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_steps_and_their_text_reads_back() {
        let generate = || Generator::new(1, "test").random(Disturbance::value_variants(), 1_000).unwrap();
        let read_back: Vec<Step> = generate().iter().map(|step| step.to_string().parse().unwrap()).collect();

        assert!(read_back.len() > 300);
        assert_eq!(read_back, generate());
    }

    #[test]
    fn random_sequences_reach_every_action() {
        let mut generator = Generator::new(1, "test");
        let steps = [(); 3].map(|()| generator.random(Disturbance::value_variants(), 1_000).unwrap()).concat();

        for action in Action::value_variants() {
            assert!(steps.iter().any(|step| matches!(step, Step::Act(_, done) if done == action)), "{action:?}");
        }
    }
}
