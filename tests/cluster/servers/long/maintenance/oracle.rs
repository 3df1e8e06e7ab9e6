//! Counts the copies of acknowledged data by reading the disks. It asks neither SCM nor a datanode.

use std::collections::BTreeMap;

use ozone_tests::blocks::BlockLocation;
use ozone_tests::{Daemons, erasure};
use serde_json::{Deserializer, Value};

use super::fleet::Fleet;
use super::stored::Stored;
use super::writers::{BUCKET, Ledger};

/// Acknowledged bytes, from the start of `location` on.
pub(super) struct Range {
    pub(super) location: BlockLocation,
    content: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Oracle {
    /// By key.
    ranges: BTreeMap<String, Vec<Range>>,
    stripes: usize,
}

impl Oracle {
    /// Looks up the blocks of the keys in `ledger`, and forgets all other keys.
    pub(super) fn expect(&mut self, daemons: &Daemons, mut ledger: Ledger) {
        if erasure::is_default() {
            self.ranges.clear();
        }
        self.ranges.retain(|key, ranges| {
            ledger.get(key).map(|content| content.len())
                == Some(ranges.iter().map(|range| range.content.len()).sum())
        });
        ledger.retain(|key, _| !self.ranges.contains_key(key));
        if !ledger.is_empty() {
            self.look_up(daemons, ledger);
        }
    }

    fn look_up(&mut self, daemons: &Daemons, ledger: Ledger) {
        let lines: Vec<_> = ledger
            .keys()
            .map(|key| format!("--execute=key info s3v/{BUCKET}/{key}"))
            .collect();
        let args: Vec<_> = ["sh"]
            .into_iter()
            .chain(lines.iter().map(String::as_str))
            .collect();
        let infos = daemons.succeed(&args);
        for ((key, content), info) in ledger
            .into_iter()
            .zip(Deserializer::from_str(&infos).into_iter::<Value>())
        {
            let info = info.unwrap();
            let locations = BlockLocation::parse_all(&info.to_string());
            // Inline data is in the OM's log. A later step finds it packed.
            if info["dataSize"]
                != locations
                    .iter()
                    .map(|location| location.length)
                    .sum::<u64>()
            {
                continue;
            }
            let mut rest = &content[..];
            let ranges = locations.into_iter().filter_map(|mut location| {
                location.length = location.length.min(rest.len() as u64);
                let content = rest.split_off(..location.length as usize)?.to_vec();
                (location.length > 0).then_some(Range { location, content })
            });
            self.ranges.insert(key, ranges.collect());
            assert!(rest.is_empty(), "acknowledged bytes are missing: {info}");
        }
        assert!(!self.ranges.is_empty(), "no data is in blocks");
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = &Range> {
        self.ranges.values().flatten()
    }

    /// The number of stripes in the last check.
    pub(super) fn stripes(&self) -> usize {
        self.stripes
    }

    /// Describes the ranges that lack a copy or a unit now.
    pub(super) fn faults(&mut self, fleet: &Fleet) -> Vec<String> {
        loop {
            let mut stored =
                fleet.while_paused(|| Stored::read(fleet, self.ranges().map(|it| &it.location)));
            let (mut faults, mut affected) = (Vec::new(), Ledger::new());
            for (key, ranges) in &self.ranges {
                for Range { location, content } in ranges {
                    if let Some(fault) = stored.fault(location, content) {
                        faults.push((location.clone(), format!("{key}: {location:?} {fault}")));
                        let parts = Vec::from_iter(ranges.iter().map(|it| &it.content[..]));
                        affected.insert(key.clone(), parts.concat().into());
                    }
                }
            }
            self.stripes = stored.checked_stripes();
            // A conversion may have moved the ranges. The lookup cannot be part of the pause: it may wait for a writer.
            if erasure::is_default() && !faults.is_empty() {
                self.look_up(&fleet.daemons, affected);
                faults.retain(|(location, _)| self.ranges().any(|it| it.location == *location));
                if faults.is_empty() {
                    continue;
                }
            }
            return faults.into_iter().map(|(_, text)| text).collect();
        }
    }
}
