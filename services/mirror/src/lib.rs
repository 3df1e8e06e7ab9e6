//! Mirrors of buckets in other clusters and in S3 stores.

mod bucket;
mod compare;
mod error;
mod history;
mod join;
mod meter;
mod protection;
mod receiver;
mod recovery;
mod resync;
mod source;
mod store;
mod target;
pub mod transfers;
mod verify;

pub use bucket::Bucket;
pub use error::MirrorError;
pub use meter::Render;
pub use protection::{Protection, lost_minio_rights, sorted_policy, translate_minio_user_policy};
pub use resync::RoundOptions;
pub use store::{ImportOptions, StoreOptions};
pub use verify::Findings;
