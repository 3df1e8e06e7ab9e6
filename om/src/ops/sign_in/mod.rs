//! Sign-in by OpenID Connect (docs/design/security.md).
//!
//! Ann's program sends a token of the issuer `corp` to a gateway, which passes it on unread. The leader verifies it with
//! the stored keys of `corp`. A rule maps its claim `groups=analysts` to the group `team`, so the leader records that for
//! the user `ann@corp`, and returns a temporary key.

mod exchange;
mod issuers;
mod mapping;
pub(crate) mod published;
mod record;
