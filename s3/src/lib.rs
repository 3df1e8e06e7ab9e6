//! The S3 gateway serves the buckets of one volume. It is stateless, so any number of gateways can run.
//!
//! A request passes through these stages:
//!
//! 1. [`server`] accepts the connection.
//! 2. [`server::preflight`] checks the URI and headers.
//! 3. `s3s` verifies the signature with the secret from [`auth::users`].
//! 4. [`gateway::query_params`] rejects unsupported operations and parameters, and [`http::allowed_headers`] all other headers.
//! 5. `s3s` parses the request, except for GetObject and HeadObject, which go to [`object::read`].
//! 6. [`gateway`] dispatches to a handler, which calls the cluster as the signing user.

mod auth;
mod body;
mod bucket;
mod error;
mod gateway;
mod http;
mod memory;
mod multipart;
mod object;
mod server;
mod sts;
mod subresource;

pub use server::{S3Error, S3Server};
