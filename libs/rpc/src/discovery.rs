//! The SCMs that have joined since this process read its configuration.
//!
//! Like the cache of a resolver, the list belongs to the process, and so reaches all of its clients of SCM. It is empty
//! unless the host was set up by `ozone init` or `ozone join`, where all SCMs use the same ports.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use ozone_config::HostPort;
use tokio::sync::watch;

static CURRENT: LazyLock<watch::Sender<Scms>> = LazyLock::new(watch::Sender::default);

/// The SCMs of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scms {
    pub hosts: BTreeSet<String>,
    /// The ports of each SCM. They distinguish its addresses from those of other services.
    pub ports: BTreeSet<u16>,
}

impl Scms {
    fn beyond(&self, known: &[String]) -> Vec<String> {
        let first = known.first().filter(|_| !self.hosts.is_empty());
        let first = first.and_then(|address| address.parse::<HostPort>().ok());
        let Some(first) = first.filter(|address| self.ports.contains(&address.port)) else {
            return Vec::new();
        };
        let all = self.hosts.iter();
        all.map(|host| HostPort::new(host.as_str(), first.port).to_string())
            .filter(|address| !known.contains(address))
            .collect()
    }
}

/// Replaces the list.
pub fn publish(scms: Scms) {
    CURRENT.send_if_modified(|current| std::mem::replace(current, scms) != *current);
}

/// Returns the `host:port` of the SCMs that `known` lacks, or none if `known` lists another service.
pub fn beyond(known: &[String]) -> Vec<String> {
    CURRENT.borrow().beyond(known)
}

/// Waits until [`beyond`] returns an address.
pub async fn wait_beyond(known: &[String]) -> Vec<String> {
    let mut current = CURRENT.subscribe();
    loop {
        let new = current.borrow_and_update().beyond(known);
        if !new.is_empty() || current.changed().await.is_err() {
            return new;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_scms_gain_addresses() {
        let scms = Scms {
            hosts: ["a", "::2"].map(str::to_owned).into(),
            ports: [9860, 9861].into(),
        };
        assert_eq!(scms.beyond(&["a:9861".to_owned()]), ["[::2]:9861"]);
        assert!(scms.beyond(&["a:9862".to_owned()]).is_empty());
    }
}
