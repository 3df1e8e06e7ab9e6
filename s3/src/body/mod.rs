//! The bodies of requests and responses, and their digests.

pub(crate) mod checksum;
pub(crate) mod download;
pub(crate) mod payload_hash;
pub(crate) mod unsized_body;
pub(crate) mod upload;
pub(crate) mod xml_copy;
pub(crate) mod xml_digests;
