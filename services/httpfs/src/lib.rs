//! HttpFS: a gateway that serves the paths of [`ozone_client::Ofs`] by Hadoop's WebHDFS protocol (docs/guide/hadoop.md).
//!
//! `server` parses a request, `auth` finds its user, and a handler in `ops` calls the cluster as that user.

mod auth;
mod call;
mod error;
mod ops;
mod query;
mod reply;
mod server;

pub use server::start;
