//! The rules that servers and clients must apply alike: ACLs, access keys, quotas, file locks, grants, redundancy,
//! events and Hadoop's paths. They do no I/O.
//!
//! The rules about a message of [`ozone_proto`] are the methods of a trait.

pub mod acl;
mod copy_limit;
pub mod events;
pub mod grants;
pub mod hadoop;
mod key_kind;
mod lock;
pub mod native_acl;
pub mod preallocation;
pub mod prefixes;
mod quota;
mod range_set;
mod redundancy;
pub mod sign_outs;

pub use acl::PosixAcl;
pub use copy_limit::CopyLimit;
pub use key_kind::KeyKind;
pub use lock::LockRules;
pub use native_acl::{CopiedBits, NativeAcl};
pub use quota::{BucketQuota, ContentUsage};
pub use range_set::RangeSet;
pub use redundancy::{
    CellRange, Copies, DiskClass, Redundancy, Scheme, StoragePolicy, UnitIndex,
    UnsupportedRedundancy,
};
