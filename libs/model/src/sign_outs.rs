//! The console sessions of one key that have signed out, as a sorted list of bounded length.
//!
//! Later sessions have higher ids. A full list also covers all sessions before its first, so dropping an id revives none.

const CAPACITY: usize = 64;

/// Whether `session` has ended.
pub fn covers(signed_out: &[u64], session: u64) -> bool {
    signed_out.contains(&session) || (signed_out.len() >= CAPACITY && session < signed_out[0])
}

/// Records the end of `session`. Idempotent.
pub fn add(signed_out: &mut Vec<u64>, session: u64) {
    if let Err(at) = signed_out.binary_search(&session) {
        signed_out.insert(at, session);
        signed_out.drain(..signed_out.len().saturating_sub(CAPACITY));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_revives_no_session_and_spares_the_recent_ones() {
        let mut list = vec![1000];
        assert!(!covers(&list, 1));
        let ended = (0..500).map(|n| n * 14 % 1000);
        ended.clone().for_each(|id| add(&mut list, id));
        assert_eq!(list.len(), CAPACITY);
        assert!(ended.chain([1000]).all(|id| covers(&list, id)));
        assert!(!covers(&list, 999) && !covers(&list, 1001));
    }
}
