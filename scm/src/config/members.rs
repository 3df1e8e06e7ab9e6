//! The configured SCMs. The configuration names addresses only; the Raft group records the ids.

use ozone_config::{
    Config, ConfigError, HostPort, ServiceNode, own_node, scm_addresses, scm_nodes,
};

use crate::error::StartError;

/// The configured SCMs, and this SCM's index among them.
#[derive(Debug, Clone)]
pub(crate) struct Members {
    all: Vec<ServiceNode>,
    own: usize,
}

impl Members {
    /// Identifies this SCM among the configured ones, by `ozone.scm.node.id` or else by a local address. Blocks on name
    /// resolution.
    pub(crate) fn find(config: &Config) -> Result<Self, StartError> {
        let all = scm_nodes(config)?;
        let own = own_node(config, &all, "ozone.scm.node.id")?;
        Ok(Self { all, own })
    }

    /// Returns the variant of a configuration key that applies to this SCM.
    pub(crate) fn key(&self, config: &Config, key: &str) -> String {
        self.all[self.own].key(config, key)
    }

    /// Returns this SCM's Raft address.
    pub(crate) fn ratis(&self) -> &HostPort {
        &self.all[self.own].ratis
    }

    /// Whether several SCMs are configured.
    pub(crate) fn is_replicated(&self) -> bool {
        self.all.len() > 1
    }

    /// Returns this SCM's node id. Empty without a service id.
    pub(crate) fn name(&self) -> &str {
        &self.all[self.own].id
    }

    /// Returns the Raft addresses of the other SCMs.
    pub(crate) fn other_ratis(&self) -> Vec<String> {
        self.without_own(self.all.iter().map(|node| node.ratis.to_string()).collect())
    }

    /// Returns the addresses of the other SCMs for the endpoint `key`.
    pub(crate) fn others(&self, config: &Config, key: &str) -> Result<Vec<String>, ConfigError> {
        Ok(self.without_own(scm_addresses(config, key)?))
    }

    fn without_own(&self, mut all: Vec<String>) -> Vec<String> {
        all.remove(self.own);
        all
    }

    /// Returns the address at which callers reach this SCM's endpoint `key`.
    pub(crate) fn advertised(&self, config: &Config, key: &str) -> Result<String, ConfigError> {
        Ok(scm_addresses(config, key)?.swap_remove(self.own))
    }

    /// Returns the address that the endpoint `key` binds. Among several SCMs, a value that all share gives only the
    /// port, unless it names all interfaces.
    pub(crate) fn listener(&self, config: &Config, key: &str) -> Result<HostPort, ConfigError> {
        let (node, own_key) = (&self.all[self.own], self.key(config, key));
        let address = config.get_address(&own_key)?;
        let is_wildcard = address
            .host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified());
        let is_single = !self.is_replicated() && (node.service.is_empty() || config.is_set(key));
        Ok(match is_single || is_wildcard || own_key != key {
            true => address,
            false => node.address.with_port(address.port),
        })
    }

    /// Returns whether `ozone.scm.primordial.node.id` names this SCM, by node id or host. `None` if it does not apply.
    pub(crate) fn is_primordial(&self, config: &Config) -> Result<Option<bool>, StartError> {
        let named = config.get_str("ozone.scm.primordial.node.id")?;
        if named.is_empty() || !self.is_replicated() {
            return Ok(None);
        }
        let by_id = self.all.iter().position(|node| node.id == named);
        let found = by_id.or_else(|| self.all.iter().position(|node| node.address.host == named));
        let found = found.ok_or_else(|| {
            StartError::Members(format!(
                "ozone.scm.primordial.node.id is {named}: set it to the node id or host of a configured SCM"
            ))
        })?;
        Ok(Some(found == self.own))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three(own: &str) -> Config {
        Config::from_pairs([
            ("ozone.scm.service.ids", "s"),
            ("ozone.scm.nodes.s", "a,b,c"),
            ("ozone.scm.address.s.a", "127.0.0.1"),
            ("ozone.scm.address.s.b", "198.51.100.2"),
            ("ozone.scm.address.s.c", "198.51.100.3"),
            ("ozone.scm.ratis.port.s.b", "1234"),
            ("ozone.scm.node.id", own),
        ])
        .unwrap()
    }

    #[test]
    fn an_scm_listens_where_the_others_call_it() {
        const KEY: &str = "ozone.scm.block.client.address";
        let config = three("b");
        let members = Members::find(&config).unwrap();
        assert_eq!(
            members.listener(&config, KEY).unwrap().to_string(),
            "198.51.100.2:9863"
        );
        assert_eq!(
            members.other_ratis(),
            ["127.0.0.1:9894", "198.51.100.3:9894"]
        );
        let config = config.with([(KEY, "0.0.0.0:7")]).unwrap();
        assert_eq!(
            members.listener(&config, KEY).unwrap().to_string(),
            "0.0.0.0:7"
        );
        assert_eq!(members.advertised(&config, KEY).unwrap(), "198.51.100.2:7");
    }

    #[test]
    fn scm_is_identified_by_address_or_node_id() {
        let found = Members::find(&three("")).unwrap();
        assert_eq!(found.all[found.own].id, "a");
        let text = Members::find(&three("x")).unwrap_err().to_string();
        assert!(text.contains("ozone.scm.node.id"), "{text}");
    }

    #[test]
    fn the_primordial_scm_is_named_by_node_id_or_host() {
        let is_primordial = |named| {
            let config = three("b")
                .with([("ozone.scm.primordial.node.id", named)])
                .unwrap();
            Members::find(&config).unwrap().is_primordial(&config)
        };
        assert_eq!(is_primordial("").unwrap(), None);
        assert_eq!(is_primordial("a").unwrap(), Some(false));
        assert_eq!(is_primordial("b").unwrap(), Some(true));
        assert_eq!(is_primordial("198.51.100.2").unwrap(), Some(true));
        assert!(is_primordial("x").is_err());
    }
}
