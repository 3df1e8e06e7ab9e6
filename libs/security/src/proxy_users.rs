//! Hadoop's proxy users: services such as Hive that authenticate as themselves, and act for other users.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};

use ipnet::IpNet;
use ozone_config::{Config, ConfigError};

use crate::networks::{self, Networks};

const ANY: &str = "*";

/// The settings `<prefix><service user>.hosts`, `.users` and `.groups`.
#[derive(Debug, Clone)]
pub struct ProxyUsers {
    prefix: &'static str,
    rules: HashMap<String, Rule>,
}

#[derive(Debug, Clone, Default)]
struct Rule {
    hosts: Networks,
    users: Vec<String>,
    groups: Vec<String>,
}

/// No setting allows the impersonation.
#[derive(Debug, thiserror::Error)]
#[error(
    "{real} at {address} is not allowed to impersonate {user}: see {prefix}{real}.hosts, .users and .groups"
)]
pub struct ProxyRefused {
    prefix: &'static str,
    real: String,
    address: IpAddr,
    user: String,
}

impl ProxyUsers {
    /// Reads the keys with `prefix`, such as `hadoop.proxyuser.`. Blocks, because it resolves host names.
    pub fn from_config(config: &Config, prefix: &'static str) -> Result<Self, ConfigError> {
        let mut rules = HashMap::<String, Rule>::new();
        for (key, value) in config.iter() {
            let Some((real, list)) = key
                .strip_prefix(prefix)
                .and_then(|rest| rest.rsplit_once('.'))
            else {
                continue;
            };
            let rule = rules.entry(real.to_owned()).or_default();
            let items = value
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty());
            match list {
                "hosts" => {
                    rule.hosts = Networks(items.flat_map(|host| resolve(key, host)).collect())
                }
                "users" => rule.users = items.map(str::to_owned).collect(),
                "groups" => rule.groups = items.map(str::to_owned).collect(),
                _ => {
                    return Err(config.bad(
                        key,
                        value,
                        "a key that ends in .hosts, .users or .groups",
                    ));
                }
            }
        }
        Ok(Self { prefix, rules })
    }

    /// Checks that `real`, connected from `address`, may act for `user`, which is a member of `groups`.
    pub fn check(
        &self,
        real: &str,
        address: IpAddr,
        user: &str,
        groups: &[String],
    ) -> Result<(), ProxyRefused> {
        let allows = |rule: &Rule| {
            let by_name = rule.users.iter().any(|name| name == ANY || name == user);
            let by_group = rule
                .groups
                .iter()
                .any(|name| name == ANY || groups.contains(name));
            rule.hosts.contains(address) && (by_name || by_group)
        };
        if self.rules.get(real).is_some_and(allows) {
            return Ok(());
        }
        Err(ProxyRefused {
            prefix: self.prefix,
            real: real.to_owned(),
            address,
            user: user.to_owned(),
        })
    }
}

/// An unknown name matches no address, so that a retired host cannot keep a server from starting.
fn resolve(key: &str, host: &str) -> Vec<IpNet> {
    if host == ANY {
        return vec![IpNet::V4(Default::default()), IpNet::V6(Default::default())];
    }
    if let Some(network) = networks::parse(host) {
        return vec![network];
    }
    match (host, 0).to_socket_addrs() {
        Ok(found) => found.map(|address| address.ip().into()).collect(),
        Err(error) => {
            tracing::warn!(key, host, %error, "cannot resolve a host of a proxy user: it is refused until a restart");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impersonation_needs_a_listed_host_and_a_listed_user_or_group() {
        let config = Config::from_pairs([
            ("hadoop.proxyuser.hive.hosts", "10.0.0.0/24"),
            ("hadoop.proxyuser.hive.users", "ann"),
            ("hadoop.proxyuser.hive.groups", "staff"),
            ("hadoop.proxyuser.livy.users", "*"),
            ("hadoop.proxyuser.hue.hosts", "*"),
            ("hadoop.proxyuser.hue.groups", "*"),
        ]);
        let rules = ProxyUsers::from_config(&config.unwrap(), "hadoop.proxyuser.").unwrap();
        for (real, subnet, user, group, is_allowed) in [
            ("hive", 0, "ann", "guests", true),
            ("hive", 0, "sam", "staff", true),
            ("hive", 0, "sam", "guests", false),
            ("hive", 1, "ann", "staff", false),
            ("livy", 0, "ann", "staff", false),
            ("root", 0, "ann", "staff", false),
            ("hue", 1, "sam", "guests", true),
        ] {
            let checked = rules.check(
                real,
                IpAddr::from([10u8, 0, subnet, 1]),
                user,
                &[group.to_owned()],
            );
            assert_eq!(
                checked.is_ok(),
                is_allowed,
                "{real} {subnet} {user} {group}"
            );
        }
    }
}
