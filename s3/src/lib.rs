//! The S3 gateway serves the buckets of one volume. It is stateless, so any number of gateways can run.
//!
//! A request passes through these stages:
//!
//! 1. [`server`] accepts the connection.
//! 2. [`preflight`] checks the URI and headers.
//! 3. `s3s` verifies the signature with the secret from [`auth`].
//! 4. [`query_params`] rejects unsupported operations and parameters, and [`allowed_headers`] all other headers.
//! 5. `s3s` parses the request, except for GetObject and HeadObject, which go to [`read`].
//! 6. [`gateway`] dispatches to a handler, which calls the cluster as the signing user.

mod access;
mod allowed_headers;
mod attributes;
mod audit;
mod auth;
mod body;
mod body_digests;
mod buckets;
mod chunks;
mod conditions;
mod content;
mod copy;
mod deletions;
mod error;
mod gateway;
mod get_request;
mod grants;
mod list;
mod memory;
mod multipart;
mod multipart_metadata;
mod names;
mod objects;
mod preflight;
mod query_params;
mod read;
mod region;
mod request_body;
mod response_headers;
mod server;
mod signature;
mod stalled;
mod sts;
mod tagging;
mod unconfigured;
mod unsupported_headers;
mod uploads;

pub use server::{S3Error, S3Server};
