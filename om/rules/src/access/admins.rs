//! The administrators of the cluster.

use ozone_common::caller::Caller;
use ozone_config::Config;
use ozone_proto::om::Standing;
use ozone_proto::scm::Setting;
use ozone_security::identity::SUPERUSER;

use super::identities::Person;

/// Config key that turns the enforcement of ACLs on.
pub const ACL_KEY: &str = "ozone.acl.enabled";
/// Config key that lists the cluster administrators.
pub const ADMINS_KEY: &str = "ozone.administrators";
const GROUPS_KEY: &str = "ozone.administrators.groups";
const READERS_KEY: &str = "ozone.readonly.administrators";
const READER_GROUPS_KEY: &str = "ozone.readonly.administrators.groups";
const S3_ADMINS_KEY: &str = "ozone.s3.administrators";
/// All config keys that name administrators.
pub const LIST_KEYS: [&str; 5] = [
    ADMINS_KEY,
    GROUPS_KEY,
    READERS_KEY,
    READER_GROUPS_KEY,
    S3_ADMINS_KEY,
];

/// The settings of one OM about rights.
#[derive(Debug)]
pub struct AdminConfig {
    /// The lists that this host sets itself.
    pub overrides: Vec<Setting>,
    /// The cluster's lists at the start of the process. `None` on a host that was configured by hand.
    pub cluster: Option<Vec<Setting>>,
    pub process_user: String,
    /// Whether this host asks for ACLs. The record of rights can enforce them without that.
    pub enforces_acls: bool,
}

impl AdminConfig {
    pub fn from_config(config: &Config) -> Self {
        let own = |key: &str| Some((key.to_owned(), config.own_value(key)?.to_owned()));
        let cluster = config.cluster_copy();
        Self {
            overrides: Setting::list(LIST_KEYS.into_iter().filter_map(own).collect()),
            cluster: cluster.map(|_| only_lists(Setting::list(config.cluster_values()))),
            process_user: Caller::of_process().user,
            enforces_acls: config.get_bool(ACL_KEY).unwrap_or(true),
        }
    }

    /// Returns the administrators that count until the OMs have recorded theirs.
    pub fn at_start(&self) -> Admins {
        let cluster = self.cluster.as_deref().unwrap_or_default();
        Admins::of_host(&self.overrides, cluster, &self.process_user)
    }
}

/// Drops the settings that name no administrators.
pub fn only_lists(mut settings: Vec<Setting>) -> Vec<Setting> {
    settings.retain(|it| LIST_KEYS.contains(&it.key.as_str()));
    settings
}

/// The values of [`LIST_KEYS`]. Root is always an administrator.
#[derive(Debug, Default)]
pub struct Admins(pub Vec<Setting>);

impl Admins {
    /// Returns the administrators of a host with these settings. The user of the OM process is one.
    pub fn of_host(overrides: &[Setting], cluster: &[Setting], process_user: &str) -> Self {
        let mut lists = Setting::map(cluster);
        lists.extend(Setting::map(overrides));
        let admins = lists.entry(ADMINS_KEY.to_owned()).or_default();
        *admins = format!("{admins},{process_user}");
        Self(Setting::list(lists))
    }

    /// Returns the names in the list `key`.
    pub fn names<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        let lists = self.0.iter().filter(move |it| it.key == key);
        let names = lists.flat_map(|it| it.value.split(',')).map(str::trim);
        names.filter(|name| !name.is_empty())
    }

    fn lists(&self, key: &str, name: &str) -> bool {
        self.names(key).any(|it| it == name)
    }

    /// Returns whether the user is a cluster administrator, by name or by one of its `groups`.
    pub fn is_admin_with(&self, user: &str, groups: &[String]) -> bool {
        self.is_admin(user) || groups.iter().any(|it| self.lists(GROUPS_KEY, it))
    }

    /// Returns whether the user may read everything.
    pub fn is_reader(&self, user: &str, groups: &[String]) -> bool {
        self.lists(READERS_KEY, user) || groups.iter().any(|it| self.lists(READER_GROUPS_KEY, it))
    }

    /// Returns whether the user is a cluster administrator by name.
    pub fn is_admin(&self, user: &str) -> bool {
        user == SUPERUSER || self.lists(ADMINS_KEY, user)
    }

    /// Returns whether the user may manage the S3 secrets of ordinary users.
    pub fn is_s3_admin(&self, user: &str) -> bool {
        self.lists(S3_ADMINS_KEY, user)
    }

    /// Returns how ACLs apply to a user that has signed its request.
    pub fn standing_of(&self, person: &Person, enforces_acls: bool) -> Standing {
        match () {
            () if !enforces_acls || self.is_admin_with(&person.name, &person.groups) => {
                Standing::Exempt
            }
            () if self.is_reader(&person.name, &person.groups) => Standing::Reader,
            () => Standing::Ordinary,
        }
    }

    /// Returns whether the members of the group are administrators of any kind.
    pub fn is_privileged_group(&self, group: &str) -> bool {
        self.lists(GROUPS_KEY, group) || self.lists(READER_GROUPS_KEY, group)
    }

    /// Returns whether the user is an administrator of any kind, or has the uid of root.
    pub fn is_privileged(&self, person: &Person) -> bool {
        self.is_admin_with(&person.name, &person.groups)
            || self.is_reader(&person.name, &person.groups)
            || self.is_s3_admin(&person.name)
            || person.account.as_ref().is_some_and(|it| it.uid == 0)
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::{Account, AccountGroup};

    use super::*;

    #[test]
    fn the_secrets_of_all_kinds_of_administrators_are_protected() {
        let config = Config::from_pairs([
            (S3_ADMINS_KEY, "gandalf, elrond"),
            (READERS_KEY, "galadriel"),
            (GROUPS_KEY, "wizards"),
        ]);
        let admins = AdminConfig::from_config(&config.unwrap()).at_start();
        for user in ["root", "elrond", "galadriel"] {
            assert!(admins.is_privileged(&Person::new(user, None)), "{user}");
        }
        let is_privileged = |user, uid, group: &str| {
            let name = group.to_owned();
            let account = Account {
                uid,
                groups: vec![AccountGroup { gid: 7, name }],
                ..Default::default()
            };
            admins.is_privileged(&Person::new(user, Some(account)))
        };
        assert!(is_privileged("saruman", 7, "wizards"));
        assert!(is_privileged("toor", 0, "hobbits"));
        assert!(!is_privileged("bilbo", 7, "hobbits"));
    }
}
