//! The bodies of requests and responses, and their digests.

pub(crate) mod checksum;
pub(crate) mod detached;
pub(crate) mod download;
pub(crate) mod payload_hash;
pub(crate) mod upload;
pub(crate) mod xml_copy;
pub(crate) mod xml_digests;
