//! An OM service of several members in a multi-process cluster.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::ports::free_ports;
use crate::wait::wait_for;
use crate::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);

impl Daemons {
    /// Starts SCM, the datanodes and a service of `count` OMs. There is no mount.
    pub fn with_oms(options: DaemonOptions, count: usize) -> Self {
        let mut cluster = Self::new(options);
        cluster.start_with_oms(count);
        cluster
    }

    /// Like [`with_oms`](Self::with_oms), for a cluster from [`new`](Self::new).
    pub fn start_with_oms(&mut self, count: usize) {
        self.configure_oms(1..=count);
        self.succeed(&["scm", "--init"]);
        self.start_one(Daemon::Scm);
        self.start_datanodes_and_oms(count);
    }

    /// Starts the datanodes and the configured OMs while SCM runs.
    pub fn start_datanodes_and_oms(&mut self, count: usize) {
        self.datanode_numbers()
            .for_each(|n| self.spawn(Daemon::Datanode(n)));
        for n in 1..=count {
            let output = self
                .om_command(n, &["--init"])
                .output()
                .expect("the binary starts");
            assert!(output.status.success(), "{output:?}");
            self.spawn(Daemon::OmNode(n));
        }
        self.datanode_numbers()
            .for_each(|n| wait_for(TIMEOUT, || self.ready(Daemon::Datanode(n))));
        self.wait_for_voters(count);
    }

    /// Adds OMs to the site file. The service then consists of all OMs up to the last of `new`.
    pub fn configure_oms(&mut self, new: std::ops::RangeInclusive<usize>) {
        let nodes: Vec<_> = (1..=*new.end()).map(|n| format!("om{n}")).collect();
        self.set("ozone.om.service.ids", "oms");
        self.set("ozone.om.nodes.oms", &nodes.join(","));
        for (n, ports) in new.clone().zip(free_ports(3 * new.count()).chunks(3)) {
            self.set(
                &format!("ozone.om.address.oms.om{n}"),
                &format!("127.0.0.1:{}", ports[0]),
            );
            self.set(
                &format!("ozone.om.http-address.oms.om{n}"),
                &format!("127.0.0.1:{}", ports[1]),
            );
            self.set(
                &format!("ozone.om.ratis.port.oms.om{n}"),
                &ports[2].to_string(),
            );
        }
        // The mount gets one address only.
        let first = self.om_property("ozone.om.address", 1).to_owned();
        self.set("ozone.om.address", &first);
    }

    /// The value of a property for one OM.
    pub fn om_property(&self, key: &str, n: usize) -> &str {
        self.property(&format!("{key}.oms.om{n}"))
    }

    /// The directory with all data of one OM.
    pub fn om_dir(&self, n: usize) -> PathBuf {
        self.dir().join(format!("om{n}"))
    }

    /// Builds `ozone om` for one OM.
    pub fn om_command(&self, n: usize, args: &[&str]) -> Command {
        let id = format!("ozone.om.node.id=om{n}");
        let dir = format!("ozone.metadata.dirs={}", self.om_dir(n).display());
        let mut command = self.command(&["om", "--set", &id, "--set", &dir]);
        command.args(args);
        command
    }

    /// Returns the role of each OM by `ozone admin om roles`, or the error.
    pub fn om_roles(&self) -> Result<Vec<(usize, String)>, String> {
        let output = self.ozone(&["admin", "om", "roles", "-id=oms"]);
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let host = self
            .properties()
            .get("ozone.om.address")
            .and_then(|it| it.split_once(':'))
            .map_or("127.0.0.1", |(host, _)| host);
        let role = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
            [node, ":", role, shown] if shown == format!("({host})") => {
                (node[2..].parse().expect("a node id"), role.to_owned())
            }
            _ => panic!("{line:?} is not a role"),
        };
        Ok(String::from_utf8_lossy(&output.stdout)
            .lines()
            .map(role)
            .collect())
    }

    /// Waits for a leader, and returns its number.
    pub fn om_leader(&self) -> usize {
        wait_for(TIMEOUT, || {
            let roles = self.om_roles()?;
            let leader = roles.iter().find(|(_, role)| role == "LEADER");
            leader.map(|(n, _)| *n).ok_or_else(|| format!("{roles:?}"))
        })
    }

    /// Waits until the service has exactly `count` members, and all vote.
    pub fn wait_for_voters(&mut self, count: usize) {
        wait_for(TIMEOUT, || {
            self.assert_running();
            let roles = self.om_roles()?;
            let done = roles.len() == count && roles.iter().all(|(_, role)| role != "LISTENER");
            done.then_some(()).ok_or_else(|| format!("{roles:?}"))
        });
    }

    /// Waits until all OMs report their checksums, asserts that they are equal, and returns the report.
    pub fn assert_equal_oms(&self) -> Value {
        self.assert_equal_replicas("om")
    }

    /// Like [`assert_equal_oms`](Self::assert_equal_oms), for `om` or `scm`.
    pub fn assert_equal_replicas(&self, service: &str) -> Value {
        equal_replicas(|| self.command(&["admin", service, "checksum"]))
    }
}

/// Repeats a `checksum` command until all members reply, asserts that they are equal, and returns the report.
pub fn equal_replicas(checksum: impl Fn() -> Command) -> Value {
    wait_for(TIMEOUT, || {
        let output = checksum().output().expect("the binary starts");
        let error = String::from_utf8_lossy(&output.stderr);
        if error.contains("is down or lags") {
            return Err(error.into_owned());
        }
        assert!(output.status.success(), "{error}");
        Ok(serde_json::from_slice(&output.stdout).expect("JSON"))
    })
}
