//! Generates sequences from a seed: all ordered triples, all overlapping pairs of disturbances, and random ones.

use std::iter::repeat;
use std::ops::RangeInclusive;

use anyhow::{Result, anyhow, bail};
use clap::ValueEnum;
use proptest::prelude::{Just, Strategy, prop_oneof};
use proptest::sample::select;
use proptest::strategy::{Union, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use sha2::{Digest, Sha256};

use super::reference::Model;
use super::step::{Action, Channel, Disturbance, FirstLabel, Format, Member, Object, Size, Step};

/// How often an object is drawn for a triple, or an action for an object, before none counts as possible.
const DRAWS_MAX: usize = 200;
/// Likewise for the object of a restriction in an overlap, for which none is an error.
const PLAN_DRAWS_MAX: usize = 10_000;
/// The share of the triples of a disturbance that is not worth a second consortium.
const ONE_CONSORTIUM_PERCENT: usize = 25;
const RANDOM_OBJECTS: RangeInclusive<usize> = 4..=80;
const RANDOM_DISTURBANCES: usize = 4;
/// The actions on each object before and during each disturbance.
const ROUNDS_PER_PHASE: usize = 2;

/// When an action happens: after this many beginnings and ends of disturbances.
type Phase = usize;

/// The phases to draw from, for the actions around two disturbances that overlap. Nobody acts between their ends.
const PUBLISH_PHASES: &[Phase] = &[0, 0, 0, 1, 1, 2];
const CHANGE_PHASES: &[Phase] = &[0, 1, 1, 2];
const RESTRICTION_PHASES: &[Phase] = &[0, 1, 1, 1, 1, 2, 2, 2, 2, 4];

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

    /// Places each change and each restriction in each order around a disturbance, with one object for each such
    /// triple.
    ///
    /// Returns a random `percent` of the triples, merged into at most two sequences.
    pub(super) fn generate_disturbed_action_pair_sequences(
        &mut self,
        disturbance: Disturbance,
        percent: usize,
    ) -> Result<Vec<Vec<Step>>> {
        let triples = self.generate_all_placed_action_pairs(disturbance)?;
        let mut triples = self.draw(Just(triples).prop_shuffle())?;
        triples.truncate((triples.len() * percent).div_ceil(100));

        // Erasures are cheaper in a consortium with few objects.
        let needs_own_consortium = |triple: &Vec<PlacedAction>| {
            percent > ONE_CONSORTIUM_PERCENT && triple.iter().any(|(.., action)| action.is_erasure())
        };
        let (erasures, others): (Vec<_>, Vec<_>) = triples.into_iter().partition(needs_own_consortium);
        let parts = [others, erasures].into_iter().filter(|part| !part.is_empty());
        Ok(parts.map(|part| arrange_actions(&[Step::Begin(disturbance), Step::End], &part.concat())).collect())
    }

    /// Draws a triple for each change, restriction, order and placement that is possible.
    fn generate_all_placed_action_pairs(&mut self, disturbance: Disturbance) -> Result<Vec<Vec<PlacedAction>>> {
        let mut triples = Vec::new();
        for actions in list_action_pairs() {
            for phases in list_phase_pairs_around_disturbance(disturbance) {
                triples.extend(self.generate_feasible_action_pair(
                    triples.len() as u32,
                    &[Step::Begin(disturbance), Step::End],
                    phases,
                    actions,
                )?);
            }
        }
        Ok(triples)
    }

    /// A random `percent` of the ways in which two of these disturbances can overlap, each as its four steps.
    pub(super) fn choose_overlaps(&mut self, disturbances: &[Disturbance], percent: usize) -> Result<Vec<[Step; 4]>> {
        let mut frames = Vec::new();
        for (&first, &second) in disturbances.iter().flat_map(|first| repeat(first).zip(disturbances)) {
            let orders = [Step::End, Step::EndFirst];
            frames.extend(orders.map(|end| [Step::Begin(first), Step::Meanwhile(second), end, Step::End]));
        }
        frames.retain(|frame| filter_possible_steps(frame) == frame);

        let mut frames = self.draw(Just(frames).prop_shuffle())?;
        frames.truncate((frames.len() * percent).div_ceil(100));
        Ok(frames)
    }

    /// Gives each restriction an object of its own, with a random change, in random phases of an overlap.
    pub(super) fn generate_overlap_steps(&mut self, frame: &[Step]) -> Result<Vec<Step>> {
        let mut plans = Vec::new();
        for (number, restriction) in (0..).zip(Action::RESTRICTIONS) {
            plans.push(self.plan_restriction(number, frame, restriction)?);
        }
        for actions in Action::SEQUELS {
            self.add_sequel(&mut plans, frame, actions)?;
        }
        Ok(arrange_actions(frame, &plans.concat()))
    }

    /// Draws an object, a change and their phases until all is possible.
    fn plan_restriction(&mut self, number: u32, frame: &[Step], restriction: Action) -> Result<Vec<PlacedAction>> {
        for _ in 0..PLAN_DRAWS_MAX {
            let object = self.draw(object_strategy(number))?;
            let publish_phase = self.draw(select(PUBLISH_PHASES))?;
            let mut plan = vec![(publish_phase, object, Action::Publish)];

            // A first version during the disturbances is the change.
            if publish_phase == 0 {
                plan.push((self.draw(select(CHANGE_PHASES))?, object, self.draw(select(&Action::CHANGES[..]))?));
            }
            plan.push((self.draw(select(RESTRICTION_PHASES))?, object, restriction));

            if is_possible(frame, &plan) {
                return Ok(plan);
            }
        }
        bail!("{restriction:?} is not possible around {frame:?}")
    }

    /// Adds a sequel to a random plan that allows it, so that it needs no object of its own.
    fn add_sequel(
        &mut self,
        plans: &mut [Vec<PlacedAction>],
        frame: &[Step],
        [first, sequel]: [Action; 2],
    ) -> Result<()> {
        for _ in 0..DRAWS_MAX {
            let position = self.draw(0..plans.len())?;
            let mut plan = plans[position].clone();
            let (_, object, _) = plan[0];
            if !plan.iter().any(|(.., action)| *action == first) {
                plan.push((self.draw(select(CHANGE_PHASES))?, object, first));
            }
            plan.push((self.draw(select(RESTRICTION_PHASES))?, object, sequel));

            if is_possible(frame, &plan) {
                plans[position] = plan;
                break;
            }
        }
        Ok(())
    }

    /// Draws objects until both actions are possible with one.
    fn generate_feasible_action_pair(
        &mut self,
        number: u32,
        frame: &[Step],
        phases: [Phase; 2],
        actions: [Action; 2],
    ) -> Result<Option<Vec<PlacedAction>>> {
        for _ in 0..DRAWS_MAX {
            let object = self.draw(object_strategy(number))?;
            let mut placed = vec![(phases[0], object, actions[0]), (phases[1], object, actions[1])];
            if actions[0] != Action::Publish {
                placed.insert(0, (0, object, Action::Publish));
            }

            if is_possible(frame, &placed) {
                return Ok(Some(placed));
            }
        }
        Ok(None)
    }

    /// Generates random actions on many objects, through several random disturbances. `wanted_steps` sets the
    /// number of objects.
    pub(super) fn generate_random_steps(
        &mut self,
        disturbances: &[Disturbance],
        wanted_steps: usize,
    ) -> Result<Vec<Step>> {
        let objects = self.generate_publishable_objects(wanted_steps)?;

        // The model runs along, so that only possible actions are drawn.
        let mut model = Model::default();
        let mut steps = Vec::new();
        for _ in 0..RANDOM_DISTURBANCES {
            steps.extend(self.draw_and_apply_actions(&objects, &mut model)?);
            steps.extend(self.generate_and_apply_disturbance_steps(disturbances, &objects, &mut model)?);
        }

        steps.extend(self.draw_and_apply_actions(&objects, &mut model)?);
        Ok(filter_possible_steps(&steps))
    }

    /// Draws enough publishable objects for about `wanted_steps` steps.
    fn generate_publishable_objects(&mut self, wanted_steps: usize) -> Result<Vec<Object>> {
        let steps_per_object = ROUNDS_PER_PHASE * (RANDOM_DISTURBANCES + 1);
        let count = wanted_steps.div_ceil(steps_per_object).clamp(*RANDOM_OBJECTS.start(), *RANDOM_OBJECTS.end());
        let can_be_published = |object: &Object| Model::default().apply_action(*object, Action::Publish).is_some();
        (0..count as u32)
            .map(|number| self.draw(object_strategy(number).prop_filter("impossible", can_be_published)))
            .collect()
    }

    /// Begins a random disturbance, and a second one if that can overlap it. Each is followed by random actions if it lasts.
    fn generate_and_apply_disturbance_steps(
        &mut self,
        disturbances: &[Disturbance],
        objects: &[Object],
        model: &mut Model,
    ) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        for begin in [Step::Begin, Step::Meanwhile] {
            let disturbance = self.draw(select(disturbances.to_vec()))?;
            model.advance_to(0);
            if !model.begin_disturbance(disturbance) {
                break;
            }

            steps.push(begin(disturbance));
            if disturbance.allows_origin_actions_meanwhile() {
                steps.extend(self.draw_and_apply_actions(objects, model)?);
            }
        }

        let overlaps = model.situation.ongoing.len() == 2;
        if overlaps && self.draw(proptest::bool::ANY)? && model.end_disturbance(0) {
            steps.push(Step::EndFirst);
        }
        steps.extend(end_all_disturbances(model));
        Ok(steps)
    }

    /// Random actions that are possible in the model's state. Some objects wait, so that they are new during a disturbance.
    fn draw_and_apply_actions(&mut self, objects: &[Object], model: &mut Model) -> Result<Vec<Step>> {
        let weighted = Action::value_variants().iter().map(|action| (sampling_weight(*action), Just(*action)));
        let any_action = Union::new_weighted(weighted.collect());

        let mut steps = Vec::new();
        for &object in &objects.repeat(ROUNDS_PER_PHASE) {
            if !model.objects.contains_key(&object.number) && self.draw(proptest::bool::ANY)? {
                continue;
            }

            model.advance_to(0);
            if let Some(action) = self.apply_random_action(&any_action, object, model)? {
                steps.push(Step::Act(object, action));
            }
        }
        Ok(steps)
    }

    /// Draws from `actions` until the model can apply one to `object`. `None` after too many draws.
    fn apply_random_action(
        &mut self,
        actions: &Union<Just<Action>>,
        object: Object,
        model: &mut Model,
    ) -> Result<Option<Action>> {
        for _ in 0..DRAWS_MAX {
            let action = self.draw(actions)?;
            if model.apply_action(object, action).is_some() {
                return Ok(Some(action));
            }
        }
        Ok(None)
    }
}

/// Pairs each change with each restriction, in both orders, and each sequel with what it needs.
fn list_action_pairs() -> Vec<[Action; 2]> {
    let mut pairs = Action::SEQUELS.to_vec();
    for change in Action::CHANGES {
        for restriction in Action::RESTRICTIONS {
            pairs.extend([[change, restriction], [restriction, change]]);
        }
    }
    pairs
}

/// The phases of two actions if the disturbance comes last, second or first. If it lasts, it covers those next to it.
fn list_phase_pairs_around_disturbance(disturbance: Disturbance) -> [[Phase; 2]; 3] {
    if disturbance.allows_origin_actions_meanwhile() { [[0, 1], [1, 2], [1, 1]] } else { [[0, 0], [0, 2], [2, 2]] }
}

/// Actions after which little is left to see, and costly ones, are rarer.
fn sampling_weight(action: Action) -> u32 {
    use Action::*;
    match action {
        Erase | EraseAtRecipient | EraseFromCase | Embargo | RaiseToRed | EditWithRed | WithdrawError
        | WithdrawPersonal | Alert | Advisory => 1,
        RaiseObject | FewerRecipients | Expire | CaseEntry | Inquiry | Sighting => 2,
        RaiseValue | Share | Note | AddRecipient | EditUnaddressed | RaiseUnaddressed => 4,
        Publish | Edit | RemoveValue | FalsePositive | Comment | AllClear | ConfirmDestruction => 8,
    }
}

fn object_strategy(number: u32) -> impl Strategy<Value = Object> {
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

fn is_possible(frame: &[Step], actions: &[PlacedAction]) -> bool {
    let steps = arrange_actions(frame, actions);
    filter_possible_steps(&steps) == steps
}

/// Puts the actions between the steps of `frame`, which begin and end disturbances.
fn arrange_actions(frame: &[Step], actions: &[PlacedAction]) -> Vec<Step> {
    let mut steps = Vec::new();
    for wanted in 0..=frame.len() {
        let in_phase = actions.iter().filter(|(phase, ..)| *phase == wanted);
        steps.extend(in_phase.map(|(_, object, action)| Step::Act(*object, *action)));
        steps.extend(frame.get(wanted));
    }
    steps
}

/// The steps that are possible in their place, with an end for each disturbance.
pub(super) fn filter_possible_steps(steps: &[Step]) -> Vec<Step> {
    let mut model = Model::default();
    let mut possible = Vec::new();
    for &step in steps {
        model.advance_to(0);
        if matches!(step, Step::Begin(_)) {
            possible.extend(end_all_disturbances(&mut model));
        }

        let ongoing = model.situation.ongoing.len();
        let is_possible = match step {
            Step::Act(object, action) => model.apply_action(object, action).is_some(),
            Step::Begin(disturbance) => model.begin_disturbance(disturbance),
            Step::Meanwhile(disturbance) => ongoing == 1 && model.begin_disturbance(disturbance),
            Step::End => ongoing > 0 && model.end_disturbance(ongoing - 1),
            Step::EndFirst => ongoing == 2 && model.end_disturbance(0),
        };
        if is_possible {
            possible.push(step);
        }
    }

    model.advance_to(0);
    possible.extend(end_all_disturbances(&mut model));
    possible
}

fn end_all_disturbances(model: &mut Model) -> Vec<Step> {
    let mut steps = Vec::new();
    while let Some(last) = model.situation.ongoing.len().checked_sub(1) {
        if model.end_disturbance(last) {
            steps.push(Step::End);
        } else {
            assert!(model.end_disturbance(0), "two disturbances overlap only if one of them can end");
            steps.push(Step::EndFirst);
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_steps_and_their_text_reads_back() {
        let generate =
            || Generator::new(1, "test").generate_random_steps(Disturbance::value_variants(), 1_000).unwrap();
        let read_back: Vec<Step> = generate().iter().map(|step| step.to_string().parse().unwrap()).collect();

        assert!(read_back.len() > 300);
        assert_eq!(read_back, generate());
    }

    #[test]
    fn every_disturbance_overlaps_another_and_the_steps_read_back() {
        let mut generator = Generator::new(1, "test");
        let frames = generator.choose_overlaps(Disturbance::value_variants(), 100).unwrap();
        for disturbance in Disturbance::value_variants() {
            assert!(frames.as_flattened().contains(&Step::Meanwhile(*disturbance)), "{disturbance:?}");
        }

        let crossed = frames.iter().find(|frame| frame.contains(&Step::EndFirst)).unwrap();
        let steps = generator.generate_overlap_steps(crossed).unwrap();
        let read_back: Vec<Step> = steps.iter().map(|step| step.to_string().parse().unwrap()).collect();
        assert_eq!(filter_possible_steps(&read_back), steps);
    }

    #[test]
    fn a_stopped_hub_takes_no_orders() {
        let parse = |text: &str| Vec::from_iter(text.split(',').map(|line| line.parse::<Step>().unwrap()));
        let possible = |text| filter_possible_steps(&parse(text));

        assert_eq!(possible("begin stop-recipient, meanwhile block-origin"), parse("begin stop-recipient, end"));
        assert_eq!(
            possible("begin block-origin, meanwhile stop-recipient, end-first"),
            parse("begin block-origin, meanwhile stop-recipient, end, end")
        );
    }

    #[test]
    fn random_sequences_reach_every_action() {
        let mut generator = Generator::new(1, "test");
        let steps =
            [(); 3].map(|()| generator.generate_random_steps(Disturbance::value_variants(), 1_000).unwrap()).concat();

        for action in Action::value_variants() {
            assert!(steps.iter().any(|step| matches!(step, Step::Act(_, done) if done == action)), "{action:?}");
        }
    }
}
