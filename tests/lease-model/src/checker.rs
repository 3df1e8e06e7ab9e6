//! Breadth-first search of all reachable states, so that the first fault has the shortest trace.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use crate::rules::{Rule, Rules};

/// A protocol, with the programs and bounds of one scenario.
pub(crate) trait Model: Copy {
    type State: Hash;
    type Action: Copy + Debug;
    type Fault: Debug;

    /// The rules that some scenario of this model must need.
    const RULES: &[Rule];

    fn with_rules(self, rules: Rules) -> Self;
    fn initial(&self) -> Self::State;
    fn successors(&self, state: &Self::State, found: impl FnMut(Self::Action, Self::State));
    fn fault(state: &Self::State) -> Option<Self::Fault>;

    /// Returns one line for each step.
    fn describe(&self, trace: &[Self::Action]) -> Vec<String>;
}

/// An identity hasher: fingerprints are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only fingerprints are hashed");
    }

    fn write_u64(&mut self, fingerprint: u64) {
        self.0 = fingerprint;
    }
}

pub(crate) struct SearchResult<M: Model> {
    pub(crate) states: usize,
    /// The depth of the search, in steps.
    pub(crate) depth: usize,
    /// Whether the search stopped at the state limit.
    pub(crate) truncated: bool,
    pub(crate) fault: Option<(M::Fault, Vec<M::Action>)>,
}

/// A folded-multiply hasher for states.
struct StateHasher(u64);

impl Hasher for StateHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for part in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..part.len()].copy_from_slice(part);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, byte: u8) {
        self.write_u64(byte.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (product as u64 ^ (product >> 64) as u64).wrapping_add(0x2545_f491_4f6c_dd1d);
    }
}

fn fingerprint(world: &impl Hash) -> u64 {
    let mut hasher = StateHasher(0x243f_6a88_85a3_08d3);
    world.hash(&mut hasher);
    hasher.finish()
}

/// Searches until the first fault, or until `limit` states have been visited.
pub(crate) fn check<M: Model>(model: &M, limit: usize) -> SearchResult<M> {
    let first = model.initial();
    let mut seen = HashSet::<u64, BuildHasherDefault<IdentityHasher>>::default();
    seen.insert(fingerprint(&first));
    // For each state: its predecessor, and the action that led from there.
    let mut steps = vec![(0_u32, None)];
    let mut level = vec![(0_u32, first)];
    let mut found = SearchResult {
        states: 1,
        depth: 0,
        truncated: false,
        fault: None,
    };
    while !level.is_empty() && found.fault.is_none() && !found.truncated {
        found.depth += 1;
        let mut next = Vec::new();
        for (before, world) in level {
            model.successors(&world, |action, world| {
                if found.fault.is_some() || !seen.insert(fingerprint(&world)) {
                    return;
                }
                steps.push((before, Some(action)));
                let number = steps.len() as u32 - 1;
                if let Some(fault) = M::fault(&world) {
                    found.fault = Some((fault, trace(&steps, number)));
                }
                next.push((number, world));
            });
            found.truncated = steps.len() >= limit;
            if found.fault.is_some() || found.truncated {
                break;
            }
        }
        level = next;
    }
    found.states = steps.len();
    found
}

fn trace<A: Copy>(steps: &[(u32, Option<A>)], mut state: u32) -> Vec<A> {
    let mut trace = Vec::new();
    while state != 0 {
        let (before, action) = steps[state as usize];
        trace.extend(action);
        state = before;
    }
    trace.reverse();
    trace
}
