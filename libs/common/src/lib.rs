//! Foundations for all crates: names and ids, configuration, checksums, telemetry, and the injectable interfaces
//! (clock, disk, network, randomness) that simulations and fault tests replace.

pub mod audit;
pub mod backoff;
pub mod cache;
pub mod caller;
pub mod checksum;
pub mod clock;
pub mod config;
pub mod descriptors;
pub mod disk;
pub mod gateway;
pub mod http;
pub mod ids;
pub mod json;
pub mod latency;
pub mod machine;
pub mod metric;
pub mod names;
pub mod net;
pub mod preemption;
mod properties;
pub mod rate;
pub mod request;
pub mod rng;
pub mod rotating_file;
pub mod sampler;
pub mod size_bins;
pub mod supervisor;
pub mod telemetry;
pub mod topology;
pub mod trace;
pub mod trash;
pub mod units;
pub mod version_file;
pub mod waiting;
pub mod worker;
