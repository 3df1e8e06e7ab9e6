//! The histogram in [`InterfaceCount`](crate::monitor::InterfaceCount). Unlike percentiles, histograms can be summed
//! over servers and subtracted over time.

/// The last bucket ends after about a minute, and also takes all longer times.
pub const BUCKETS: usize = 105;
const BUCKETS_PER_DOUBLING: f64 = 4.0;

/// Returns the bucket of a time in microseconds.
pub fn bucket(micros: u64) -> usize {
    let position = (micros.max(1) as f64).log2() * BUCKETS_PER_DOUBLING;
    (position.ceil() as usize).min(BUCKETS - 1)
}

/// Returns the milliseconds that this `share` of the requests did not exceed, rounded up by at most 19 %. `None`
/// without requests.
pub fn percentile_ms(counts: &[f64; BUCKETS], share: f64) -> Option<f64> {
    let (rank, mut reached) = (counts.iter().sum::<f64>() * share, 0.0);
    let bucket = counts.iter().position(|count| {
        reached += *count;
        reached > 0.0 && reached >= rank
    })?;
    Some((bucket as f64 / BUCKETS_PER_DOUBLING).exp2() / 1000.0)
}

impl crate::monitor::Timing {
    pub fn new(name: impl std::fmt::Display, time: std::time::Duration) -> Self {
        Self {
            name: name.to_string(),
            micros: u64::try_from(time.as_micros()).unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_slow_requests_show_only_in_the_high_percentile() {
        let mut counts = [0.0; BUCKETS];
        assert_eq!(percentile_ms(&counts, 0.5), None);
        counts[bucket(1000)] = 98.0;
        counts[bucket(100_000)] = 2.0;
        assert!((1.0..1.2).contains(&percentile_ms(&counts, 0.95).unwrap()));
        assert!((100.0..120.0).contains(&percentile_ms(&counts, 0.99).unwrap()));
        assert_eq!((bucket(0), bucket(u64::MAX)), (0, BUCKETS - 1));
    }
}
