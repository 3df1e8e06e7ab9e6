//! Foundations for all crates: names, ids, checksums, background tasks, and the injectable interfaces (clock, network,
//! randomness) that simulations and fault tests replace.

pub mod backoff;
pub mod cache;
pub mod caller;
pub mod checksum;
pub mod clock;
pub mod descriptors;
pub mod escape;
pub mod ids;
pub mod in_flight;
pub mod json;
pub mod latency;
pub mod machine;
pub mod names;
pub mod net;
pub mod preemption;
pub mod rate;
pub mod rng;
pub mod sampler;
pub mod size_bins;
pub mod supervisor;
pub mod terminal;
pub mod units;
pub mod waiting;
pub mod worker;
