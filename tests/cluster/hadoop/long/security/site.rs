//! A cluster with security on, whose clients run on two other hosts.

use std::fs;
use std::process::Command;
use std::time::Duration;

use ozone_tests::hadoop::Endpoint;
use ozone_tests::java::{Jvm, Object, java};
use ozone_tests::kdc::Kdc;
use ozone_tests::network::{HUB, Network, Subnet};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::json;

/// Accounts of every Debian system. The first owns `/vol/bucket`, on which the second has no rights.
pub(super) const OWNER: &str = "sync";
pub(super) const OTHER: &str = "games";
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Site {
    pub(super) cluster: Daemons,
    pub(super) kdc: Kdc,
    pub(super) network: Network,
}

pub(super) fn users(jvm: &Jvm) -> Object {
    jvm.class("org.apache.hadoop.security.UserGroupInformation")
}

impl Site {
    /// `properties` override those for Kerberos.
    pub(super) fn start(oms: usize, properties: &[(&str, &str)]) -> Self {
        let network = Network::new(Subnet::Private, 2);
        let address = Subnet::Private.address(HUB);
        let kdc = Kdc::start_on(address);
        kdc.add(OWNER);
        kdc.add(OTHER);
        let mut cluster = Daemons::new(DaemonOptions {
            properties: vec![
                ("ozone.security.enabled", "true"),
                ("hadoop.security.authentication", "kerberos"),
                ("ozone.audit.dir", "{dir}/audit"),
                ("ozone.scm.stale.node.interval", "5m"),
                ("ozone.scm.dead.node.interval", "10m"),
            ],
            ..DaemonOptions::default()
        });
        cluster.environment = kdc.environment("servers");
        for (key, service) in [
            ("hdds.scm.kerberos.keytab.file", "scm"),
            ("ozone.om.kerberos.keytab.file", "om"),
        ] {
            cluster.set(
                key,
                &kdc.add(&format!("{service}/{address}")).to_string_lossy(),
            );
        }
        for (key, value) in properties {
            cluster.set(key, value);
        }
        cluster.set("hdds.datanode.client.address", &address.to_string());
        cluster.configure_oms(1..=oms);
        for (key, value) in cluster.properties().clone() {
            if key.starts_with("ozone.om.address") {
                cluster.set(&key, &value.replace("127.0.0.1", &address.to_string()));
            }
        }
        cluster.start_secure_scm();
        cluster.start_datanodes_and_oms(oms);
        wait_for(TIMEOUT, || cluster.ready(Daemon::Scm));
        cluster.succeed(&["sh", "volume", "create", "--user", OWNER, "vol"]);
        cluster.succeed(&["sh", "bucket", "create", "--user", OWNER, "vol/bucket"]);
        Self {
            cluster,
            kdc,
            network,
        }
    }

    /// The settings of a client with Kerberos and TLS.
    pub(super) fn ofs(&self, protection: &str) -> Endpoint {
        self.cluster
            .ofs()
            .with("hadoop.security.authentication", "kerberos")
            .with("hadoop.rpc.protection", protection)
            .with("ozone.om.kerberos.principal", "om/_HOST@OZONE.TEST")
            .with("ozone.security.enabled", "true")
            .with("hdds.grpc.tls.enabled", "true")
            .with("ozone.client.wait.between.retries.millis", "200")
            .with("ozone.client.failover.max.attempts", "100")
    }

    /// Returns the command of a JVM that uses the ticket cache of `principal`.
    pub(super) fn java(&self, principal: &str) -> Command {
        let mut command = java("client");
        command.envs(self.kdc.environment(principal));
        command.arg(format!(
            "-Djava.security.krb5.conf={}",
            self.kdc.settings_file().display()
        ));
        command
    }

    /// Starts a JVM with Kerberos on.
    pub(super) fn jvm(&self, host: usize, command: &mut Command) -> Jvm {
        let jvm = self.network.on(host, || Jvm::start_with(command));
        users(&jvm).call(
            "setConfiguration",
            json!([jvm.configuration(&self.ofs("privacy")).handle()]),
        );
        jvm
    }

    /// Logs in from a keytab. Each login has its own connections.
    pub(super) fn login(&self, jvm: &Jvm, principal: &str) -> Object {
        users(jvm).object(
            "loginUserFromKeytabAndReturnUGI",
            json!([principal, self.kdc.keytab(principal)]),
        )
    }

    pub(super) fn audit_log(&self) -> String {
        let files = fs::read_dir(self.cluster.dir().join("audit")).unwrap();
        files
            .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
            .collect()
    }
}
