//! URIs, headers and framing. Nothing here calls the cluster.

pub(crate) mod address;
pub(crate) mod allowed_headers;
pub(crate) mod chunks;
pub(crate) mod fields;
pub(crate) mod uri;
pub(crate) mod xml;
