//! Operations on users, S3 secrets and delegation tokens.

pub(crate) mod accounts;
pub(crate) mod delegation_tokens;
mod s3_encrypt;
pub(crate) mod s3_keys;
pub mod s3_secret;
mod sign_out;
pub(crate) mod users;
