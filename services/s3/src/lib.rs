//! The S3 gateway serves the buckets of one volume. It is stateless, so any number of gateways can run.
//!
//! A request passes through these stages:
//!
//! 1. [`server`] accepts the connection. It answers OPTIONS by the [`cors`] rules, and turns a [`form`] into a PutObject.
//! 2. `server::preflight` checks the URI and headers.
//! 3. `s3s` verifies the signature with the secret from [`auth::users`].
//! 4. `server::access_check` rejects unsupported operations, parameters and headers.
//! 5. `s3s` parses the request, except for those that `server::route` takes, such as GetObject.
//! 6. `server::operations` dispatches to a handler in [`bucket`], [`object`], [`multipart`] or [`subresource`], which
//!    calls the cluster as the signing user.

mod auth;
mod body;
mod bucket;
mod cors;
mod error;
mod form;
mod gateway;
mod http;
mod multipart;
mod object;
mod server;
mod sts;
mod subresource;

pub use server::{check, start};
