//! The signature of a request, its user, and the grants to users.

pub(crate) mod facts;
pub(crate) mod grants;
pub(crate) mod region;
pub(crate) mod signature;
pub(crate) mod unsigned;
pub(crate) mod users;
pub(crate) mod version2;
