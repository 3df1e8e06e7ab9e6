//! Counts the good replicas or units of an extent, without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ozone_client::data::{BlockError, ContainerReplica};
use ozone_model::{Redundancy, UnitIndex};
use ozone_proto::fsck::{Block, BlockState};
use ozone_proto::hdds::NodeOperationalState;
use ozone_proto::hdds::datanode::Result as Code;

/// The bytes that a good replica has. A datanode serves nothing after a gap, so all before `end` must be
/// intact or trimmed.
#[derive(Clone, Copy)]
pub(crate) struct Need {
    pub(crate) block: Block,
    /// No byte from here to `end` may be trimmed.
    pub(crate) start: u64,
    /// `None` for all bytes that the replica has committed.
    pub(crate) end: Option<u64>,
    pub(crate) bcsid: u64,
    /// Whether their checksums must be verified.
    pub(crate) deep: bool,
    /// The copies that the file needs, or 0 without a file. Every scheme has more units.
    pub(crate) copies: usize,
}

impl Need {
    /// Returns a needed offset of the block that a datanode has freed.
    fn trimmed_at(&self, redundancy: Redundancy, state: &BlockState) -> Option<u64> {
        let at = first_dead(&state.dead, stored_range(redundancy, self.start..self.end?))?;
        Some(block_offset(redundancy, at).max(self.start))
    }

    fn is_met(&self, redundancy: Redundancy, unit: Option<UnitIndex>, state: &BlockState) -> bool {
        let has_bytes = self.end.map_or(state.fault.is_none(), |end| {
            // The cells of the last stripe can be short or empty.
            let least = redundancy
                .scheme()
                .zip(unit)
                .map_or(end, |(scheme, unit)| scheme.unit_length(unit, end));
            stored_range(redundancy, 0..end).end <= state.intact
                || (state.fault.is_none() && least <= state.intact)
        });
        has_bytes && state.bcsid >= self.bcsid
    }

    /// Whether the `good` replicas or units can decode the bytes, or hold them as they are.
    fn is_readable(&self, redundancy: Redundancy, good: &[Option<UnitIndex>]) -> bool {
        distinct(good) >= redundancy.min_readable()
            || redundancy
                .scheme()
                .zip(self.end)
                .is_some_and(|(scheme, end)| {
                    scheme
                        .cells(self.start..end)
                        .all(|cell| good.contains(&Some(cell.unit)))
                })
    }
}

/// Returns the offsets that protect a range of a block on each datanode: in a unit, the cells of all its stripes.
pub(crate) fn stored_range(redundancy: Redundancy, range: Range<u64>) -> Range<u64> {
    let Some(scheme) = redundancy.scheme() else {
        return range;
    };
    let (stripe, cell) = (scheme.stripe_bytes(), scheme.cell());
    range.start / stripe * cell..range.end.div_ceil(stripe) * cell
}

/// Returns the first offset of a block that the byte at `stored` on a datanode protects.
pub(crate) fn block_offset(redundancy: Redundancy, stored: u64) -> u64 {
    redundancy
        .scheme()
        .map_or(stored, |it| stored / it.cell() * it.stripe_bytes())
}

/// Counts each whole replica, and each unit once.
fn distinct(parts: &[Option<UnitIndex>]) -> usize {
    parts.iter().filter(|it| it.is_none()).count()
        + BTreeSet::from_iter(parts.iter().flatten()).len()
}

/// Whether the `silent` ones of the `asked` datanodes are the only fault, or suffice together with the `good` ones.
fn is_outage(
    redundancy: Redundancy,
    good: &[Option<UnitIndex>],
    silent: usize,
    asked: usize,
) -> bool {
    silent > 0
        && (silent + good.len() == asked || silent + distinct(good) >= redundancy.min_readable())
}

/// What one datanode has of a container.
pub(crate) struct Answer {
    /// `None` for a whole replica.
    pub(crate) unit: Option<UnitIndex>,
    /// By local id.
    pub(crate) states: BTreeMap<u64, BlockState>,
}

/// The state of the replicas for one [`Need`].
#[derive(Clone, Default)]
pub(crate) struct Verdict {
    /// Good replicas or different good units, except those on decommissioned datanodes.
    pub(crate) replicas: usize,
    /// `None` if the container is unknown.
    pub(crate) redundancy: Option<Redundancy>,
    /// See [`Need::copies`].
    pub(crate) needed_copies: usize,
    pub(crate) is_readable: bool,
    /// Whether some datanodes are silent, and their return may make the bytes readable.
    pub(crate) is_outage: bool,
    /// Whether a datanode has refused the check itself.
    pub(crate) is_refused: bool,
    /// The offset of a needed byte that a replica has trimmed.
    pub(crate) trimmed_at: Option<u64>,
    /// One for each replica that does not count.
    pub(crate) faults: Vec<String>,
}

impl Verdict {
    pub(crate) fn expected_replicas(&self) -> usize {
        self.redundancy
            .map_or(0, |it| it.nodes().max(self.needed_copies))
    }

    /// Returns the plural for what `replicas` counts.
    pub(crate) fn noun(&self) -> &'static str {
        self.redundancy
            .and_then(Redundancy::scheme)
            .map_or("replicas", |_| "units")
    }

    /// Returns the number of further failures that the bytes survive.
    pub(crate) fn spare(&self) -> usize {
        self.replicas
            .saturating_sub(self.redundancy.map_or(0, Redundancy::min_readable))
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.is_readable && self.replicas >= self.expected_replicas()
    }

    /// Discounts the parity, which contradicts the data of the stripe at `offset` of the block.
    pub(crate) fn discount_parity(&mut self, offset: u64) {
        self.replicas -= self.spare();
        self.faults.push(format!("the parity of the stripe at offset {offset} does not match its data: check the file, and write it again"));
    }

    fn count_failure(&mut self, error: &BlockError) {
        self.is_refused |= matches!(
            error,
            BlockError::Datanode {
                result: Code::UnsupportedRequest | Code::BlockTokenVerificationFailed,
                ..
            }
        );
        self.faults.push(error.to_string());
    }
}

/// Returns the first dead offset in `range`. `bounds` has the start and the end of each dead range, in order.
fn first_dead(bounds: &[u64], range: Range<u64>) -> Option<u64> {
    let (dead, _) = bounds.as_chunks::<2>();
    let [start, _] = dead.get(dead.partition_point(|[_, end]| *end <= range.start))?;
    Some(range.start.max(*start)).filter(|at| *at < range.end)
}

pub(crate) fn judge(
    need: &Need,
    redundancy: Option<Redundancy>,
    replies: &[(&ContainerReplica, Result<Answer, BlockError>)],
) -> Verdict {
    let mut verdict = Verdict {
        redundancy,
        needed_copies: need.copies,
        ..Verdict::default()
    };
    let Some(redundancy) = redundancy else {
        verdict
            .faults
            .push("SCM does not know the container".to_owned());
        return verdict;
    };
    let (mut good, mut lasting) = (Vec::new(), Vec::new());
    for (replica, reply) in replies {
        let (unit, state) = match reply {
            Ok(answer) => (answer.unit, &answer.states[&need.block.local]),
            Err(error) => {
                verdict.count_failure(error);
                continue;
            }
        };
        let fault = if unit.is_some() != redundancy.scheme().is_some() {
            format!("its container is not stored as {redundancy}")
        } else if let Some(at) = need.trimmed_at(redundancy, state) {
            verdict.trimmed_at = Some(at);
            format!("the bytes at offset {at} are trimmed")
        } else if !need.is_met(redundancy, unit, state) {
            state.fault.clone().unwrap_or_else(|| {
                format!(
                    "has only {} bytes, up to commit {}",
                    state.committed, state.bcsid
                )
            })
        } else if replica.datanode().persisted_op_state() == NodeOperationalState::Decommissioned {
            good.push(unit);
            "decommissioned".to_owned()
        } else {
            good.push(unit);
            lasting.push(unit);
            continue;
        };
        verdict.faults.push(format!("{replica}: {fault}"));
    }
    let errors = replies.iter().filter_map(|(_, reply)| reply.as_ref().err());
    let silent = errors
        .filter(|it| !matches!(it, BlockError::Datanode { .. }))
        .count();
    verdict.is_outage = is_outage(redundancy, &good, silent, replies.len());
    verdict.replicas = distinct(&lasting);
    verdict.is_readable = need.is_readable(redundancy, &good);
    if let Some(scheme) = redundancy.scheme() {
        let lacking = scheme
            .indexes()
            .filter(|unit| !lasting.contains(&Some(*unit)));
        verdict
            .faults
            .extend(lacking.map(|unit| format!("unit {unit} of {scheme} has no good copy")));
    } else if replies.len() < redundancy.nodes() {
        verdict
            .faults
            .push(format!("replicas that SCM knows: {}", replies.len()));
    }
    if redundancy.nodes() < need.copies {
        verdict.faults.push(format!(
            "the block is stored as {redundancy}, but the file needs {} copies: the OM converts it once upgrades are finalized \
             (see `ozone sh bucket info`); if a snapshot stays so, copy the file out and delete the snapshot",
            need.copies
        ));
    }
    verdict.faults.sort();
    verdict
}

#[cfg(test)]
mod tests {
    use ozone_model::Scheme;

    use super::*;

    const MIB: u64 = 1 << 20;
    const STRIPED: Redundancy = Redundancy::ErasureCoded(Scheme::RS_3_2);

    fn need(range: Range<u64>) -> Need {
        Need {
            copies: 0,
            block: Block::default(),
            start: range.start,
            end: Some(range.end),
            bcsid: 0,
            deep: false,
        }
    }

    #[test]
    fn damage_is_no_loss_while_silent_datanodes_may_have_enough_units() {
        let good = [1, 2].map(UnitIndex::new);
        assert!(is_outage(STRIPED, &good, 2, 5) && is_outage(Redundancy::THREE, &[], 2, 3));
        assert!(!is_outage(STRIPED, &good[..1], 1, 5) && !is_outage(STRIPED, &good, 0, 5));
    }

    #[test]
    fn a_range_that_only_touches_dead_ranges_is_alive() {
        let found = [0..10, 20..30, 40..50, 0..11, 19..21, 20..50]
            .map(|range| first_dead(&[10, 20, 30, 40], range));
        assert_eq!(found, [None, None, None, Some(10), Some(19), Some(30)]);
    }

    #[test]
    fn a_freed_cell_concerns_the_extents_of_its_stripe() {
        let state = BlockState {
            dead: vec![MIB, 2 * MIB],
            ..BlockState::default()
        };
        let found = [0..3, 6..7, 2..4, 5..7]
            .map(|it| need(it.start * MIB..it.end * MIB).trimmed_at(STRIPED, &state));
        assert_eq!(found, [None, None, Some(3 * MIB), Some(5 * MIB)]);
    }

    #[test]
    fn an_extent_needs_the_other_cells_of_its_stripe_unless_they_are_empty() {
        let is_met = |unit, intact, is_damaged: bool| {
            let state = BlockState {
                intact,
                fault: is_damaged.then(String::new),
                ..BlockState::default()
            };
            need(3 * MIB..3 * MIB + 7).is_met(STRIPED, UnitIndex::new(unit), &state)
        };
        assert!(is_met(2, MIB, false) && is_met(4, MIB + 7, false) && is_met(2, 2 * MIB, true));
        assert!(!is_met(2, MIB, true) && !is_met(4, MIB, false));
    }

    #[test]
    fn an_extent_is_readable_from_three_different_units_or_from_its_own() {
        let is_readable = |units: [u32; 3]| {
            need(MIB - 1..MIB + 1).is_readable(STRIPED, &units.map(UnitIndex::new))
        };
        assert!(is_readable([3, 4, 5]) && is_readable([1, 2, 2]));
        assert!(!is_readable([1, 4, 4]));
    }
}
