//! OpenID Connect: the [`token`]s of an issuer, and the [`calls`] to it (docs/design/security.md).

pub mod calls;
mod signatures;
pub mod token;
