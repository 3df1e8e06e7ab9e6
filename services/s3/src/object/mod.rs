//! Reads, writes, copies and deletes objects.

pub(crate) mod attributes;
mod checksums;
pub(crate) mod conditions;
pub(crate) mod copy;
pub(crate) mod encryption;
pub(crate) mod expiration;
mod get_attributes;
pub(crate) mod get_request;
pub(crate) mod lock;
pub(crate) mod names;
pub(crate) mod read;
mod response_headers;
mod s3cmd;
pub(crate) mod storage_class;
pub(crate) mod write;
