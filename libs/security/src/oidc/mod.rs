//! OpenID Connect: the [`token`]s of an issuer, and the [`calls`] to it (docs/internals/sign-in.md).

pub mod calls;
mod signatures;
pub mod token;
