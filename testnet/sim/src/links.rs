//! Who has sessions with whom, and how far apart they are.

use std::collections::BTreeSet;

use super::event::Millis;
use super::founding::{self, HubNo};
use super::random::SeededRandom;

/// No message arrives sooner. Hubs can therefore run side by side for this long.
pub(super) const LATENCY_MIN_MS: Millis = 20;
/// Largest distance of two hubs, beyond the minimum.
const DISTANCE_MAX_MS: u64 = 60;
/// Up to this many hubs everybody has a session with everybody.
const FULL_MESH_MAX: usize = 12;
/// Rings through all hubs that make up a larger network: each gives every hub two neighbours.
const RINGS: usize = 2;
const PART: u64 = 0x006c_696e_6b73;

pub(super) struct Links {
    neighbours: Vec<Vec<HubNo>>,
    places: Vec<[u64; 2]>,
}

impl Links {
    /// Generates a topology that stays connected if a few hubs are missing.
    pub(super) fn generate(hubs: usize, seed: u64) -> Self {
        let mut random = SeededRandom::derive(seed, PART);

        // Each hub gets a point in a plane, whose distances are the latencies.
        let places =
            (0..hubs).map(|_| [random.next_below(DISTANCE_MAX_MS / 2), random.next_below(DISTANCE_MAX_MS / 2)]);
        let places = places.collect();

        let neighbours =
            if hubs <= FULL_MESH_MAX { build_full_mesh(hubs) } else { build_random_rings(hubs, &mut random) };

        Self { neighbours: neighbours.into_iter().map(|set| set.into_iter().collect()).collect(), places }
    }

    /// Hubs with which a hub has sessions, if both are up and can reach each other.
    pub(super) fn neighbours(&self, hub: HubNo) -> &[HubNo] {
        &self.neighbours[hub.index()]
    }

    /// One-way latency, without jitter.
    pub(super) fn latency_ms(&self, from: HubNo, to: HubNo) -> Millis {
        let a = self.places[from.index()];
        let b = self.places[to.index()];
        LATENCY_MIN_MS + a[0].abs_diff(b[0]) + a[1].abs_diff(b[1])
    }

    /// Whether the remaining hubs form a connected graph.
    pub(super) fn is_connected_without(&self, missing: &BTreeSet<HubNo>) -> bool {
        let left = || founding::hub_numbers(self.places.len()).filter(|hub| !missing.contains(hub));
        let mut reached: BTreeSet<HubNo> = left().take(1).collect();
        let mut edge: Vec<HubNo> = reached.iter().copied().collect();
        while let Some(hub) = edge.pop() {
            for next in self.neighbours(hub) {
                if !missing.contains(next) && reached.insert(*next) {
                    edge.push(*next);
                }
            }
        }
        reached.len() == left().count()
    }
}

/// Gives each hub all others as neighbours.
fn build_full_mesh(hubs: usize) -> Vec<BTreeSet<HubNo>> {
    let list_others = |hub| founding::hub_numbers(hubs).filter(|other| *other != hub).collect();
    founding::hub_numbers(hubs).map(list_others).collect()
}

/// Gives each hub its neighbours in several rings of random order.
fn build_random_rings(hubs: usize, random: &mut SeededRandom) -> Vec<BTreeSet<HubNo>> {
    let mut neighbours = vec![BTreeSet::new(); hubs];
    for _ in 0..RINGS {
        // Shuffle the hubs, and link each to the next.
        let mut ring: Vec<HubNo> = founding::hub_numbers(hubs).collect();
        for last in (1..ring.len()).rev() {
            ring.swap(last, random.next_below(last as u64 + 1) as usize);
        }
        for (hub, next) in ring.iter().zip(ring.iter().cycle().skip(1)) {
            neighbours[hub.index()].insert(*next);
            neighbours[next.index()].insert(*hub);
        }
    }
    neighbours
}
