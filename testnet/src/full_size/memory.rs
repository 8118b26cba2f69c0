//! Checks that memory use does not keep growing.

/// By how much a hub's peak in the last quarter of a run may exceed its peak in the first half.
pub(super) const GROWTH_MAX: f64 = 1.25;
/// In a shorter run the caches and write buffers are still filling.
pub(super) const JUDGED_FROM_MINUTES: u64 = 30;

/// The highest ratio of late to early peak memory among the hubs. Each sample has one value per hub.
pub(super) fn max_growth_ratio(samples: &[Vec<u64>]) -> Option<f64> {
    let early = &samples[..samples.len() / 2];
    let late = &samples[samples.len() * 3 / 4..];
    let peak = |part: &[Vec<u64>], hub: usize| part.iter().map(|sample| sample[hub]).max().map(|mib| mib as f64);
    (0..samples.first()?.len()).filter_map(|hub| Some(peak(late, hub)? / peak(early, hub)?)).reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_leaking_hub_shows_and_warming_up_does_not() {
        let warming = Vec::from_iter([50, 100, 80, 100].map(|mib| vec![mib, mib]));
        assert_eq!(max_growth_ratio(&warming), Some(1.0));
        let leaking = Vec::from_iter([100, 120, 150, 180].map(|mib| vec![500, mib]));
        assert_eq!(max_growth_ratio(&leaking), Some(1.5));
        assert_eq!(max_growth_ratio(&warming[..1]), None);
    }
}
