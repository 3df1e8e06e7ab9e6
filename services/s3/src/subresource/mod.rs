//! The subresources of buckets and objects, such as `?acl`, `?policy` and `?tagging`.

mod access;
mod annotations;
pub(crate) mod encryption;
mod lifecycle;
mod notification;
mod object_lock;
mod tagging;
pub(crate) mod unconfigured;
