//! Reads the metrics of a server, by its HTTP port.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::wait::wait_for;

const DELEGATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the value of each series of a metric that has all `labels`.
pub fn values(port: u16, name: &str, labels: &[String]) -> Vec<String> {
    let (_, text) = crate::http::get(port, "/prom").expect("metrics");
    values_in(&text, name, labels)
}

/// Like [`values`], for a page of metrics that has been fetched.
pub fn values_in(text: &str, name: &str, labels: &[String]) -> Vec<String> {
    let wanted = |line: &&str| {
        let rest = line.strip_prefix(name);
        rest.is_some_and(|rest| {
            rest.starts_with(['{', ' ']) && labels.iter().all(|label| rest.contains(label))
        })
    };
    let lines = text.lines().filter(wanted);
    let numbers = lines.filter_map(|line| line.rsplit(' ').next());
    numbers.map(str::to_owned).collect()
}

/// Returns the sum of the series of a counter that have all `labels`.
pub fn sum(port: u16, name: &str, labels: &[String]) -> u64 {
    let values = values(port, name, labels);
    values.iter().filter_map(|n| n.parse::<u64>().ok()).sum()
}

/// Returns the bytes that the datanodes of a process have served, with short-circuit reads.
pub fn served_bytes(port: u16) -> u64 {
    sum(port, "datanode_read_bytes_total", &[])
        + sum(port, "datanode_short_circuit_read_bytes_total", &[])
}

/// Returns the number of directory delegations that the OM has recalled for other clients.
pub fn directory_recalls(om_port: u16) -> u64 {
    sum(om_port, "om_directory_recalls_total", &[])
}

/// Uses a directory until the mount holds its delegation and buffers creates. The mount stops buffering if it or the OM
/// stalls for a second, and returns a delegation that stays idle.
pub fn await_delegation(om_port: u16, dir: &Path) {
    let labels = ["op=\"Create\"", "status=\"OK\""].map(str::to_owned);
    let creates = || values(om_port, "om_requests_total", &labels);
    let mut n = 0;
    wait_for(DELEGATION_TIMEOUT, || {
        let before = creates();
        n += 1;
        let probe = dir.join(format!(".alone-{n}"));
        fs::create_dir(&probe).expect("a directory");
        fs::remove_dir(&probe).expect("an empty directory");
        match creates() == before {
            true => Ok(()),
            false => Err("creates are not buffered: no directory delegation".to_owned()),
        }
    });
}
