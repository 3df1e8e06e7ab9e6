//! Mirrors of buckets in other clusters and in S3 stores.

mod bucket;
mod command;
mod compare;
mod error;
mod join;
mod meter;
mod protection;
mod receiver;
mod recovery;
mod resync;
mod source;
mod store;
mod target;
mod verify;

pub use bucket::Bucket;
pub use command::{Ends, MirrorCommand, run};
pub use error::MirrorError;
pub use meter::Render;
pub use protection::{Protection, lost_minio_rights, sorted_policy, translate_minio_user_policy};
pub use store::{ImportOptions, StoreOptions};
