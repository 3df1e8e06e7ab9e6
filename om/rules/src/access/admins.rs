//! The administrators of the cluster.

use ozone_common::caller::Caller;
use ozone_common::config::Config;

/// Config key that turns the enforcement of ACLs on.
pub const ACL_KEY: &str = "ozone.acl.enabled";
/// Config key that lists the cluster administrators.
pub const ADMINS_KEY: &str = "ozone.administrators";
/// Config key that lists the S3 administrators.
const S3_ADMINS_KEY: &str = "ozone.s3.administrators";

/// The administrators: root, the user of the OM process, and the configured users.
#[derive(Debug, Default)]
pub struct Admins {
    ozone: Vec<String>,
    groups: Vec<String>,
    readers: Vec<String>,
    reader_groups: Vec<String>,
    s3: Vec<String>,
    /// Whether other users are bound by ACLs.
    pub enforces_acls: bool,
}

impl Admins {
    pub fn from_config(config: &Config) -> Self {
        let listed = |key| -> Vec<String> {
            let names = config.get(key).into_iter().flat_map(|list| list.split(','));
            let names = names.map(|name| name.trim().to_owned());
            names.filter(|name| !name.is_empty()).collect()
        };
        let mut ozone = listed(ADMINS_KEY);
        ozone.push("root".to_owned());
        ozone.push(Caller::of_process().user);
        let switch = if config.is_set(ACL_KEY) {
            ACL_KEY
        } else {
            "ozone.security.enabled"
        };
        Self {
            ozone,
            groups: listed("ozone.administrators.groups"),
            readers: listed("ozone.readonly.administrators"),
            reader_groups: listed("ozone.readonly.administrators.groups"),
            s3: listed(S3_ADMINS_KEY),
            enforces_acls: config.get_bool(switch).unwrap_or(true),
        }
    }

    /// Returns whether the user is a cluster administrator, by name or by one of its `groups`.
    pub fn is_admin_with(&self, user: &str, groups: &[String]) -> bool {
        self.is_admin(user) || groups.iter().any(|group| self.groups.contains(group))
    }

    /// Returns whether the user may read everything.
    pub fn is_reader(&self, user: &str, groups: &[String]) -> bool {
        self.readers.iter().any(|name| name == user)
            || groups
                .iter()
                .any(|group| self.reader_groups.contains(group))
    }

    /// Returns whether the user is a cluster administrator by name.
    pub fn is_admin(&self, user: &str) -> bool {
        self.ozone.iter().any(|name| name == user)
    }

    /// Returns whether the user may manage the S3 secrets of ordinary users.
    pub fn is_s3_admin(&self, user: &str) -> bool {
        self.s3.iter().any(|name| name == user)
    }

    /// Returns whether the user is an administrator of any kind, or has the uid of root.
    pub fn is_privileged(&self, user: &str, account: Option<&Caller>) -> bool {
        let groups = account.map_or(&[][..], |account| &account.groups);
        self.is_admin_with(user, groups)
            || self.is_reader(user, groups)
            || self.is_s3_admin(user)
            || account.is_some_and(Caller::is_root)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_secrets_of_all_kinds_of_administrators_are_protected() {
        let config = Config::from_pairs([
            (S3_ADMINS_KEY, "gandalf, elrond"),
            ("ozone.readonly.administrators", "galadriel"),
            ("ozone.administrators.groups", "wizards"),
        ]);
        let admins = Admins::from_config(&config.unwrap());
        for user in ["root", "elrond", "galadriel"] {
            assert!(admins.is_privileged(user, None), "{user}");
        }
        let account = |uid, group: &str| Caller {
            uid,
            groups: vec![group.to_owned()],
            ..Caller::anonymous()
        };
        assert!(admins.is_privileged("saruman", Some(&account(7, "wizards"))));
        assert!(admins.is_privileged("toor", Some(&account(0, "hobbits"))));
        assert!(!admins.is_privileged("bilbo", Some(&account(7, "hobbits"))));
    }
}
