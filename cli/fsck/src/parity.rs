//! Compares the parity of stripes with their data. Checksums cannot show that a writer has computed it wrongly.

use std::collections::BTreeSet;

use ozone_client::data::Codec;
use ozone_model::Scheme;
use ozone_proto::fsck::BlockState;

use crate::verdict::Answer;

/// Returns the local id and the offset in the units of each stripe whose cells were all verified, and contradict each other.
pub(crate) fn inconsistent_stripes(scheme: Scheme, answers: &[&Answer]) -> BTreeSet<(u64, u64)> {
    let states = answers.iter().flat_map(|it| &it.states);
    let mut stripes: BTreeSet<_> = states
        .flat_map(|(&local, state)| state.folds.keys().map(move |&offset| (local, offset)))
        .collect();
    let codec = Codec::new(scheme);
    stripes.retain(|&(local, offset)| {
        let mut may_be_empty = false;
        let folds = scheme.indexes().map(|unit| {
            let holders = answers.iter().filter(|it| it.unit == Some(unit));
            let states = holders.filter_map(|it| it.states.get(&local));
            let state = states.max_by_key(|it| it.folds.contains_key(&offset))?;
            let fold = fold_at(state, offset, may_be_empty && !scheme.is_parity(unit));
            may_be_empty = state.committed < offset + scheme.cell();
            fold
        });
        folds
            .collect::<Option<Vec<_>>>()
            .is_some_and(|folds| !codec.is_consistent(&folds))
    });
    stripes
}

/// A unit that ends before a stripe may only lag, unless a short cell precedes its own.
fn fold_at(state: &BlockState, offset: u64, follows_short_cell: bool) -> Option<u64> {
    state
        .folds
        .get(&offset)
        .copied()
        .or(follows_short_cell.then_some(0))
}
