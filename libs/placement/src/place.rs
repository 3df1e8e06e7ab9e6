//! The failure domains of a server.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use ozone_config::topology::DEFAULT_RACK;
use ozone_proto::hdds::DatanodeDetailsProto;

/// A kind of failure domain. Each lies within one of the level before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Zone,
    Rack,
    Machine,
}

impl Level {
    /// In the order of their discriminants, which index the arrays of this crate.
    pub const ALL: [Self; 3] = [Self::Zone, Self::Rack, Self::Machine];
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["zone", "rack", "machine"][*self as usize])
    }
}

/// The names of a server's domains. Their order keeps each domain together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    zone: String,
    rack: String,
    machine: String,
    host: String,
}

impl Location {
    /// The levels of `rack` before its last are the zone. `machine` is from [`ozone_config::topology::machine`]. If it is
    /// empty, `host` stands for it.
    pub fn new(rack: &str, machine: &str, host: &str) -> Self {
        let rack = if rack.is_empty() { DEFAULT_RACK } else { rack };
        let zone = rack
            .rsplit_once('/')
            .map(|it| it.0)
            .filter(|it| !it.is_empty());
        Self {
            zone: zone.unwrap_or("/").to_owned(),
            rack: rack.to_owned(),
            machine: if machine.is_empty() { host } else { machine }.to_owned(),
            host: host.to_owned(),
        }
    }

    /// Returns the location of a datanode that has registered with `details` and `machine`.
    pub fn of(details: &DatanodeDetailsProto, machine: &str) -> Self {
        Self::new(details.network_location(), machine, &details.host_name)
    }

    /// Returns the name of a domain for people. A machine without a stated name has that of this host.
    pub fn name(&self, level: Level) -> &str {
        match level {
            Level::Zone => &self.zone,
            Level::Rack => &self.rack,
            Level::Machine if self.machine.contains('/') => &self.host,
            Level::Machine => &self.machine,
        }
    }

    /// The name or address of the server.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Whether `path` names this rack, or a level above it.
    pub fn is_within(&self, path: &str) -> bool {
        let rest = self.rack.strip_prefix(path.trim_end_matches('/'));
        self.zone == path
            || (path != "/" && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    }

    pub fn place(&self) -> Place {
        let mut hasher = DefaultHasher::new();
        Place([&self.zone, &self.rack, &self.machine].map(|name| {
            name.hash(&mut hasher);
            hasher.finish()
        }))
    }
}

/// A [`Location`] that is cheap to copy and to compare. It is valid within one process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Place([u64; 3]);

impl Place {
    /// Whether both are in one domain of `level`.
    pub fn shares(self, other: Self, level: Level) -> bool {
        self.0[level as usize] == other.0[level as usize]
    }

    /// Counts those of `others` in its domain.
    pub fn neighbours(self, others: &[Self], level: Level) -> usize {
        others.iter().filter(|it| self.shares(**it, level)).count()
    }

    /// Returns how many domains of `level` may fail, whichever they are, so that `needed` of the `holders` are left.
    pub fn spare_domains(holders: &[Self], needed: usize, level: Level) -> usize {
        let mut domains = Vec::from_iter(holders.iter().map(|it| it.0[level as usize]));
        domains.sort_unstable();
        let mut sizes = Vec::from_iter(domains.chunk_by(u64::eq).map(<[u64]>::len));
        sizes.sort_unstable();
        let mut left = holders.len();
        let is_spare = |size: &&usize| {
            left -= **size;
            left >= needed
        };
        sizes.iter().rev().take_while(is_spare).count()
    }
}
