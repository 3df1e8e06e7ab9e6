//! The names of racks and machines, and Hadoop's mappings from hosts to racks (docs/guide/redundancy.md).

use std::io::{self, Read};
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::{Config, ConfigError};

/// The rack of a host for which none is known.
pub const DEFAULT_RACK: &str = "/default-rack";
/// The key by which a host states its own rack.
pub const RACK_KEY: &str = "ozone.rack";
/// The key by which a host in a container names its machine.
pub const MACHINE_KEY: &str = "ozone.machine";

const MAPPING_KEY: &str = "net.topology.node.switch.mapping.impl";
const TABLE_KEY: &str = "net.topology.table.file.name";
const SCRIPT_KEY: &str = "net.topology.script.file.name";
const RACK_FORM: &str = "a name such as /rack1 or /hall2/rack1, without spaces";
const MAX_RACK_BYTES: usize = 255;
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The text is no rack name.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a rack: expected {RACK_FORM}")]
pub struct InvalidRack(String);

/// Returns a rack name as an absolute path.
pub fn parse_rack(text: &str) -> Result<String, InvalidRack> {
    let path = text.trim_matches('/');
    let is_valid = path.len() < MAX_RACK_BYTES
        && !path.split('/').any(str::is_empty)
        && !path.contains(|c: char| c.is_whitespace() || c.is_control());
    is_valid
        .then(|| format!("/{path}"))
        .ok_or_else(|| InvalidRack(text.to_owned()))
}

/// Returns the number of levels from the rack `from` up to the first that also contains `to`.
pub fn distance(from: &str, to: &str) -> usize {
    let shared = from
        .split('/')
        .zip(to.split('/'))
        .take_while(|(a, b)| a == b);
    from.split('/').count() - shared.count()
}

/// Returns the value of [`RACK_KEY`], if it is set. Fails if it is no rack name.
pub fn stated_rack(config: &Config) -> Result<Option<String>, ConfigError> {
    let text = config.get_str(RACK_KEY)?;
    let rack = (!text.is_empty()).then(|| parse_rack(text)).transpose();
    rack.map_err(|_| config.bad(RACK_KEY, text, RACK_FORM))
}

/// Returns a text that is equal for the servers of one machine: the value of [`MACHINE_KEY`], or else an id of the running
/// kernel and the network namespace, which has a slash. Empty if neither is known. Blocking.
pub fn machine(config: &Config) -> Result<String, ConfigError> {
    let stated = config.get_str(MACHINE_KEY)?;
    if stated.len() > MAX_RACK_BYTES || stated.contains(|c: char| c == '/' || c.is_control()) {
        return Err(config.bad(MACHINE_KEY, stated, "a host name"));
    }
    // Host names and /etc/machine-id are often equal in cloned hosts, and one host can have several addresses.
    let running = || {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let network = std::fs::read_link("/proc/thread-self/ns/net").ok()?;
        Some(format!("{}/{}", boot.trim(), network.display()))
    };
    Ok(match stated {
        "" => running().unwrap_or_default(),
        name => name.to_owned(),
    })
}

/// Returns the rack near which a client on `host` reads. A client works without the mapping, which may exist only on
/// the hosts of SCM. Blocking if a mapping is configured.
pub fn reader_rack(config: &Config, host: &str) -> Result<Option<String>, ConfigError> {
    if !config.get_bool("ozone.network.topology.aware.read")? {
        return Ok(None);
    }
    let mapped = || {
        RackMapping::from_config(config)
            .ok()??
            .rack_of(&[host])
            .ok()?
    };
    Ok(stated_rack(config)?.or_else(mapped))
}

/// A source of the racks of hosts.
#[derive(Debug, Clone)]
pub enum RackMapping {
    /// A file with a host and its rack on each line.
    Table(PathBuf),
    /// A program that prints the rack of the host in its argument.
    Script(PathBuf),
}

impl RackMapping {
    /// Fails for a mapping that only Java can run, or whose file is absent. Blocking.
    pub fn from_config(config: &Config) -> Result<Option<Self>, ConfigError> {
        let file = |key| match config.get_str(key)? {
            name if Path::new(name).is_file() => Ok(PathBuf::from(name)),
            name => Err(config.bad(key, name, "an existing file")),
        };
        let has = |key| config.get(key).is_some_and(|name| !name.is_empty());
        let class = config.get_str(MAPPING_KEY)?;
        match class.trim_start_matches("org.apache.hadoop.net.") {
            "ScriptBasedMapping" if has(SCRIPT_KEY) => Ok(Some(Self::Script(file(SCRIPT_KEY)?))),
            "ScriptBasedMapping" if !has(TABLE_KEY) => Ok(None),
            "ScriptBasedMapping" | "TableMapping" => Ok(Some(Self::Table(file(TABLE_KEY)?))),
            _ => Err(config.bad(
                MAPPING_KEY,
                class,
                "org.apache.hadoop.net.ScriptBasedMapping or org.apache.hadoop.net.TableMapping",
            )),
        }
    }

    /// Looks up the addresses of a host and then its `names`. Fails if the file cannot be read or run, or gives an
    /// invalid rack. Blocking.
    pub fn rack_of(&self, names: &[&str]) -> io::Result<Option<String>> {
        let addresses = names
            .iter()
            .take(1)
            .filter_map(|name| (*name, 0).to_socket_addrs().ok());
        let mut hosts: Vec<_> = addresses.flatten().map(|it| it.ip().to_string()).collect();
        hosts.extend(names.iter().map(|name| (*name).to_owned()));
        hosts.dedup();
        // A datanode chooses its names, and a script may be careless with its argument.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".:-_".contains(c);
        hosts.retain(|host| !host.starts_with('-') && host.chars().all(is_plain));
        for host in &hosts {
            let found = match self {
                Self::Table(path) => look_up(&std::fs::read_to_string(path)?, host),
                Self::Script(path) => run(path, host)?
                    .split_whitespace()
                    .next()
                    .map(str::to_owned),
            };
            if let Some(rack) = found.filter(|rack| rack != DEFAULT_RACK) {
                return parse_rack(&rack).map(Some).map_err(io::Error::other);
            }
        }
        Ok(None)
    }
}

fn look_up(table: &str, host: &str) -> Option<String> {
    table.lines().rev().find_map(|line| {
        let mut columns = line.split_whitespace();
        let (name, rack) = (columns.next()?, columns.next()?);
        name.eq_ignore_ascii_case(host).then(|| rack.to_owned())
    })
}

fn run(script: &Path, host: &str) -> io::Result<String> {
    let mut child = Command::new(script)
        .arg(host)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let (sender, output) = mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || sender.send(io::read_to_string(stdout.take(4096))))?;
    let output = output.recv_timeout(SCRIPT_TIMEOUT);
    if output.is_err() {
        child.kill()?;
    }
    match (output, child.wait()?) {
        (Ok(text), status) if status.success() => text,
        (Ok(_), status) => Err(io::Error::other(format!("the script has failed: {status}"))),
        (Err(_), _) => Err(io::ErrorKind::TimedOut.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn racks_are_paths_whose_shared_levels_shorten_the_distance() {
        assert_eq!(parse_rack("hall/r1/").unwrap(), "/hall/r1");
        for invalid in ["", "/", "a//b", "rack 1"] {
            parse_rack(invalid).unwrap_err();
        }
        assert_eq!(
            ["/h1/r1", "/h1/r10", "/h2/r1"].map(|to| distance("/h1/r1", to)),
            [0, 1, 2]
        );
    }

    #[test]
    fn a_script_gives_a_rack_unless_it_fails() {
        let rack = |script: &str| RackMapping::Script(script.into()).rack_of(&["127.0.0.9"]);
        assert_eq!(rack("/bin/echo").unwrap().unwrap(), "/127.0.0.9");
        assert_eq!(rack("/bin/true").unwrap(), None);
        rack("/bin/false").unwrap_err();
    }

    #[test]
    fn an_unusable_mapping_is_refused_by_its_key() {
        for pair in [(MAPPING_KEY, "com.example.Racks"), (TABLE_KEY, "/absent")] {
            let error = RackMapping::from_config(&Config::from_pairs([pair]).unwrap()).unwrap_err();
            assert!(error.to_string().contains(pair.0), "{error}");
        }
    }
}
