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

/// Uses a bucket until the mount holds its delegation and buffers creates. The delegation expires if the mount or the
/// OM stalls for a second.
pub fn await_delegation(om_port: u16, bucket: &Path) {
    let labels = ["op=\"Create\"", "status=\"OK\""].map(str::to_owned);
    let creates = || values(om_port, "om_requests_total", &labels);
    let mut n = 0;
    wait_for(DELEGATION_TIMEOUT, || {
        let before = creates();
        n += 1;
        let probe = bucket.join(format!(".alone-{n}"));
        fs::create_dir(&probe).expect("a directory");
        fs::remove_dir(&probe).expect("an empty directory");
        match creates() == before {
            true => Ok(()),
            false => Err("creates are not buffered: no bucket delegation".to_owned()),
        }
    });
}
