//! The call ids of Hadoop clients, which send no low-water mark.
//!
//! An id has a flag, the client's call number, and the step within that call. The client's numbers wrap around, but
//! the ids of a client must grow. So the id extends the number with the count of wraps.

const FLAG: u64 = 1 << 63;
const STEP_BITS: u32 = u16::BITS;
/// Call numbers are below this value.
const NUMBERS: u64 = 1 << 31;
/// A number that is further behind the client's newest one counts as ahead of it.
const MAX_LAG: u64 = 1 << 28;

/// Returns the id of a step. `newest` is the client's highest id in the cache.
pub(crate) fn call_id(newest: Option<u64>, number: u32, step: u16) -> u64 {
    let oldest = newest.map_or(NUMBERS, |id| {
        ((id & !FLAG) >> STEP_BITS).saturating_sub(MAX_LAG)
    });
    let extended = oldest + u64::from(number).wrapping_sub(oldest) % NUMBERS;
    FLAG | (extended << STEP_BITS) | u64::from(step)
}
