//! The distribution of pauses for each kind of event. Tests print it and assert nothing, because it depends on the load
//! of the machine.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Pauses(BTreeMap<String, Vec<Duration>>);

impl Pauses {
    pub(super) fn record(&mut self, kind: &str, pause: Duration) {
        let pauses = self.0.entry(kind.to_owned()).or_default();
        pauses.insert(pauses.partition_point(|shorter| *shorter < pause), pause);
    }
}

impl fmt::Display for Pauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "The longest operation of each client at each event, in seconds (goal: under 3, median under 1.5):"
        )?;
        writeln!(f, "{:24} count    min median    90%    max", "event")?;
        for (kind, pauses) in &self.0 {
            write!(f, "{kind:24} {:5}", pauses.len())?;
            for percent in [0, 50, 90, 100] {
                let rank = (pauses.len() * percent / 100).min(pauses.len() - 1);
                write!(f, " {:6.2}", pauses[rank].as_secs_f64())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
