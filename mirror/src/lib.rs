//! Mirrors of buckets in other clusters and in S3 stores.

mod bucket;
mod command;
mod error;
mod meter;
mod receiver;
mod recovery;
mod source;
mod store;
mod target;

pub use bucket::Bucket;
pub use command::{Ends, MirrorCommand, run};
pub use error::MirrorError;
pub use store::StoreOptions;
