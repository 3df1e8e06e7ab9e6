//! A client of Recon's API.

use std::time::Duration;

use ozone_tests::s3::{Request, Response, S3};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

fn options(datanodes: u16, sets: &[&str]) -> ClusterOptions {
    ClusterOptions {
        datanodes,
        recon: true,
        sets: sets.iter().map(|set| (*set).to_owned()).collect(),
        ..ClusterOptions::default()
    }
}

pub(crate) fn with_recon(datanodes: u16, sets: &[&str]) -> Cluster {
    Cluster::start(options(datanodes, sets))
}

/// Borrows a cluster with Recon and one datanode.
pub(crate) fn shared_recon() -> Cluster {
    Cluster::shared_with(options(1, &[]))
}

/// Starts three datanodes and so many OMs with security on, but not Recon.
pub(crate) fn secure_daemons(oms: usize) -> Daemons {
    let mut daemons = Daemons::new(DaemonOptions {
        properties: vec![("ozone.security.enabled", "true")],
        ..DaemonOptions::default()
    });
    daemons.configure_oms(1..=oms);
    daemons.start_secure_scm();
    daemons.start_datanodes_and_oms(oms);
    daemons
}

pub(crate) fn json(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("not JSON: {}", response.text))
}

/// Sends the same headers with each request.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) port: u16,
    headers: Vec<(String, String)>,
}

impl Api {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self {
            port: cluster.recon_port(),
            headers: Vec::new(),
        }
    }

    pub(crate) fn of_daemons(daemons: &Daemons) -> Self {
        Self {
            port: daemons.http_port(Daemon::Recon),
            headers: Vec::new(),
        }
    }

    /// Adds or replaces a header.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut headers = self.headers.clone();
        headers.retain(|(other, _)| other != name);
        headers.push((name.to_owned(), value.to_owned()));
        Self { headers, ..*self }
    }

    /// A `path` without a leading slash is below `/api/v1/`.
    pub(crate) fn send(
        &self,
        method: &'static str,
        path: &str,
        body: impl Into<Vec<u8>>,
    ) -> Response {
        let path = if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("/api/v1/{path}")
        };
        let unsigned = S3 {
            endpoint: format!("127.0.0.1:{}", self.port),
            id: String::new(),
            secret: String::new(),
        };
        unsigned.send(&Request {
            method,
            path,
            query: Vec::new(),
            headers: self.headers.clone(),
            body: body.into(),
        })
    }

    pub(crate) fn status(&self, path: &str) -> u16 {
        self.send("GET", path, "").status
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        self.until(path, |_| true)
    }

    /// Returns the first successful reply that meets the condition.
    pub(crate) fn until(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        wait_for(TIMEOUT, || {
            let response = self.send("GET", path, "");
            let value = json(&response);
            assert!([200, 503].contains(&response.status), "{path}: {value}");
            match response.status == 200 && condition(&value) {
                true => Ok(value),
                false => Err(format!("{path}: {value}")),
            }
        })
    }

    /// Waits until Recon has all changes that the OM has acknowledged.
    pub(crate) fn catch_up(&self) {
        self.until("triggerdbsync/om", |done| done == true);
    }
}
