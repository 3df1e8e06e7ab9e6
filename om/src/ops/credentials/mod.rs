//! Operations on S3 secrets and delegation tokens.

pub(crate) mod delegation_tokens;
pub(crate) mod s3_keys;
pub mod s3_secret;
