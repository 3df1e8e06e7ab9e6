//! The client of outside S3 stores, for backups and mirrors. It configures `object_store`, and words its errors.

mod client;
mod error;

pub use client::{S3Client, Settings};
pub use error::{describe, error_code};
