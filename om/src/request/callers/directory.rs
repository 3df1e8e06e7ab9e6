//! The source of what authentication knows about users.

use ozone_macros::boxed_async;

use crate::access::admins::Admins;
use crate::access::identities::Person;
use crate::error::Result;
use crate::ops::identity;
use crate::replica::Replica;
use crate::request::runner::Runner;

#[boxed_async]
pub(crate) trait Directory: Sync {
    fn enforces_acls(&self) -> bool;

    async fn administrators(&self) -> Result<Admins>;

    async fn person(&self, user: &str) -> Result<Person>;

    /// Returns the name of the account that has, or last had, a uid.
    async fn name_of(&self, uid: u32) -> Result<Option<String>>;
}

/// The rows of an OM. With a runner, it leads and renews them.
pub(crate) struct Recorded<'a>(pub(crate) &'a Replica, pub(crate) Option<&'a Runner>);

#[boxed_async]
impl Directory for Recorded<'_> {
    fn enforces_acls(&self) -> bool {
        self.0.enforces_acls()
    }

    async fn administrators(&self) -> Result<Admins> {
        match self.1 {
            Some(runner) => identity::current_administrators(&runner.leader, runner).await,
            None => self.0.administrators().await,
        }
    }

    async fn person(&self, user: &str) -> Result<Person> {
        match self.1 {
            Some(runner) => identity::current_person(user, &runner.leader, runner).await,
            None if self.0.records_identities() => self.0.recorded_person(user).await,
            None => self.0.person(user).await,
        }
    }

    async fn name_of(&self, uid: u32) -> Result<Option<String>> {
        match self.1 {
            _ if !self.0.records_identities() => self.0.host.users.name_of(uid).await,
            Some(runner) => identity::current_name(uid, &runner.leader, runner).await,
            None => self.0.recorded_name(uid).await,
        }
    }
}
