//! Operations that read, change and test ACLs.

pub(crate) mod acl;
pub(crate) mod check_access;
