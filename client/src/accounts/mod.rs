//! Users, groups, roles, named policies, access keys and sign-in.

mod access_keys;
mod identities;
mod sign_in;
mod users;

pub use users::certificates_by_user;

use crate::Objects;

/// The accounts of a cluster, as one caller may see and change them.
#[derive(Debug, Clone, Copy)]
pub struct Accounts<'a>(&'a Objects);

impl Objects {
    /// Returns the accounts, for the same caller.
    pub fn accounts(&self) -> Accounts<'_> {
        Accounts(self)
    }
}
