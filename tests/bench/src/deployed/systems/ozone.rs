//! A secure cluster with default settings. Each storage host runs an SCM, an OM and a datanode. Further hosts can run
//! more datanodes.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use ozone_tests::s3::S3;
use ozone_tests::{http, metrics, site};

use super::{LIMITED, OBJECTS, RULED, SECRET, System, USER, WORK, s3_at};
use crate::deployed::site::{Disks, GATEWAY, Hosts, Mount, STORAGE, Server};
use crate::error::{BenchError, Result, system_error};

const OM_HTTP: u16 = 9874;
const SCM_HTTP: u16 = 9876;
const S3_PORT: u16 = 9878;
const DATANODE_HTTP: u16 = 9882;
const LIMITED_DISKS: usize = 4;

/// The datanodes of a cluster, which run on its first hosts.
pub(crate) enum Datanodes {
    /// One on each storage host, with one disk.
    Plain,
    /// So many, each with four disks that can be limited.
    Limited(usize, Disks),
}

impl Datanodes {
    fn count(&self) -> usize {
        match self {
            Self::Plain => STORAGE.len(),
            Self::Limited(count, _) => *count,
        }
    }
}

/// Work that the servers have done, summed over all hosts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) om_calls: f64,
    pub(crate) om_fsyncs: f64,
    pub(crate) datanode_calls: f64,
    pub(crate) datanode_fsyncs: f64,
    pub(crate) datanode_read_bytes: f64,
}

pub(crate) struct Ozone<'a> {
    program: &'a Path,
    hosts: Hosts<'a>,
    datanodes: Datanodes,
    mount_options: Option<&'a str>,
}

impl<'a> Ozone<'a> {
    pub(crate) fn start(
        program: &'a Path,
        hosts: Hosts<'a>,
        datanodes: Datanodes,
        mount_options: Option<&'a str>,
    ) -> Result<Self> {
        let cluster = Self {
            program,
            hosts,
            datanodes,
            mount_options,
        };
        (1..=GATEWAY.max(cluster.datanodes.count()))
            .try_for_each(|host| cluster.configure(host))?;
        cluster.start_servers()?;
        let denial = r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::ruled/closed/*"}]}"#;
        let policy = cluster.hosts.write("policy.json", denial)?;
        for line in [
            "admin safemode wait -t 180",
            "sh volume create s3v",
            &format!("sh bucket create --layout fso {WORK}"),
            "sh bucket create --layout fso s3v/quota",
            &format!("sh bucket create --layout obs {OBJECTS}"),
            &format!("sh bucket create --layout fso {RULED}"),
            "sh volume addacl -a world::r s3v",
            &format!("sh bucket addacl -a world::a {RULED}"),
            &format!("s3 setpolicy ruled {policy}"),
            &format!("fs -mkdir ofs://oms/{LIMITED}"),
            &format!("sh key setquota {LIMITED} --space-quota 100GB --namespace-quota 10000000"),
            &format!("s3 setsecret -s {SECRET}"),
        ] {
            cluster.run(GATEWAY, line)?;
        }
        let mut gateway = cluster.serve(GATEWAY, "s3g")?;
        gateway
            .wait_until(|| TcpStream::connect(cluster.hosts.address(GATEWAY, S3_PORT)).is_ok())?;
        // `key put` always writes a block, so it needs an open pipeline.
        let probe = cluster.hosts.write("probe", "probe")?;
        gateway.wait_until(|| {
            let mut put = cluster.command(GATEWAY, &format!("sh key put {WORK}/probe"));
            cluster.hosts.run(GATEWAY, put.arg(&probe)).is_ok()
        })?;
        Ok(cluster)
    }

    fn configure(&self, host: usize) -> Result<()> {
        let home = self.hosts.create_dir(&format!("host{host}"))?;
        let (shared, ip) = (self.hosts.dir().display(), self.hosts.ip(host).to_string());
        let mut properties = BTreeMap::new();
        let mut set = |key: &str, value: &str| properties.insert(key.to_owned(), value.to_owned());
        set("ozone.security.enabled", "true");
        // The peers serve S3 without TLS too.
        set("ozone.web.tls.enabled", "false");
        set(
            "ozone.security.join.certificate.file",
            &format!("{shared}/join.pem"),
        );
        set(
            "ozone.security.client.certificate.file",
            &format!("{shared}/client.pem"),
        );
        set("ozone.server.default.replication", "THREE");
        set("ozone.metadata.dirs", &home);
        for (key, dir) in [
            ("ozone.om.db.dirs", "om"),
            ("ozone.om.ratis.storage.dir", "om/ratis"),
            ("hdds.scm.metadata.dirs", "scm"),
            ("hdds.datanode.id.dir", "datanode"),
            (
                "hdds.container.ratis.datanode.storage.dir",
                "datanode/ratis",
            ),
        ] {
            set(key, &format!("{home}/{dir}"));
        }
        set("hdds.datanode.dir", &self.data_dirs(host).join(","));
        set("hdds.datanode.client.address", &ip);
        set("hdds.datanode.hostname", &ip);
        for server in ["ozone.om", "ozone.scm", "hdds.datanode", "ozone.s3g"] {
            set(&format!("{server}.http-address"), &ip);
        }
        for role in ["om", "scm"] {
            set(&format!("ozone.{role}.service.ids"), &format!("{role}s"));
            let nodes = STORAGE.map(|n| format!("{role}{n}"));
            set(&format!("ozone.{role}.nodes.{role}s"), &nodes.join(","));
            for n in STORAGE {
                set(
                    &format!("ozone.{role}.address.{role}s.{role}{n}"),
                    &self.hosts.ip(n).to_string(),
                );
            }
        }
        site::write(&Path::new(&home).join("ozone-site.xml"), &properties);
        Ok(())
    }

    fn data_dirs(&self, host: usize) -> Vec<String> {
        let count = match self.datanodes {
            Datanodes::Plain => 1,
            Datanodes::Limited(..) => LIMITED_DISKS,
        };
        let dir = self.hosts.dir().display();
        Vec::from_iter((1..=count).map(|n| format!("{dir}/host{host}/data{n}")))
    }

    fn start_datanode(&self, host: usize) -> Result<Server> {
        let serve = || self.serve(host, "datanode");
        let Datanodes::Limited(_, disks) = &self.datanodes else {
            return serve();
        };
        let dirs = self.data_dirs(host).into_iter().map(PathBuf::from);
        disks
            .attach(dirs.collect(), serve)
            .map_err(system_error("limit disks with a seccomp filter"))?
    }

    fn start_servers(&self) -> Result<()> {
        let [first, others @ ..] = STORAGE;
        self.run(first, "scm --init")?;
        let mut servers = vec![(self.serve(first, "scm")?, first, SCM_HTTP)];
        for (line, file) in [
            ("admin cert join --as scm,om,datanode", "join.pem"),
            (&format!("admin cert client {USER}"), "client.pem"),
        ] {
            self.hosts.run(
                first,
                self.command(first, line).arg(self.hosts.dir().join(file)),
            )?;
        }
        for host in others {
            self.run(host, "scm --bootstrap")?;
            servers.push((self.serve(host, "scm")?, host, SCM_HTTP));
        }
        for host in STORAGE {
            self.run(host, "om --init")?;
        }
        for host in 1..=self.datanodes.count() {
            servers.push((self.start_datanode(host)?, host, DATANODE_HTTP));
        }
        for host in STORAGE {
            servers.push((self.serve(host, "om")?, host, OM_HTTP));
        }
        for (mut server, host, port) in servers {
            server.wait_for_page(self.hosts.address(host, port), "/health")?;
        }
        Ok(())
    }

    /// Returns a command with the site file of `host`.
    fn command(&self, host: usize, line: &str) -> Command {
        let mut command = Command::new(self.program);
        command.env(
            "OZONE_CONF_DIR",
            self.hosts.dir().join(format!("host{host}")),
        );
        command.args(line.split(' '));
        command
    }

    fn run(&self, host: usize, line: &str) -> Result<String> {
        self.hosts.run(host, &mut self.command(host, line))
    }

    /// Creates a filesystem bucket, and gives it the `options` of `ozone sh bucket update`.
    pub(crate) fn create_bucket(&self, bucket: &str, options: &str) -> Result<()> {
        self.run(GATEWAY, &format!("sh bucket create --layout fso {bucket}"))?;
        self.run(GATEWAY, &format!("sh bucket update {bucket} {options}"))?;
        Ok(())
    }

    fn serve(&self, host: usize, role: &'static str) -> Result<Server> {
        self.hosts.start(host, role, &self.command(host, role))
    }

    /// Returns a command of a client.
    pub(crate) fn client(&self, line: &str) -> Command {
        self.command(GATEWAY, line)
    }

    /// Returns the number of datanodes and their disks, if those can be limited.
    pub(crate) fn limited_disks(&self) -> Result<(usize, Disks)> {
        match &self.datanodes {
            Datanodes::Plain => Err(super::lacks("limited disks")),
            Datanodes::Limited(count, disks) => Ok((*count, disks.clone())),
        }
    }

    /// Limits the links of the servers to `mbit` Mbit/s, or removes their limits.
    pub(crate) fn set_link_rate(&self, mbit: Option<u32>) {
        self.hosts.set_rate(mbit);
    }

    /// Starts a mount with additional options.
    pub(crate) fn mount_with(&self, options: Option<&str>) -> Result<Mount> {
        let options: Vec<_> = self.mount_options.into_iter().chain(options).collect();
        self.hosts.mount(|point| {
            let mut command = self.command(GATEWAY, "mount oms");
            command.arg(point);
            if !options.is_empty() {
                command.args(["-o", &options.join(",")]);
            }
            command
        })
    }

    pub(crate) fn counters(&self) -> Result<Counters> {
        let sum = |page: &str, name| -> f64 {
            let values = metrics::values_in(page, name, &[]);
            values
                .iter()
                .map(|value| value.parse().unwrap_or(f64::NAN))
                .sum()
        };
        let mut all = Counters::default();
        for host in STORAGE {
            let om = self.metrics(host, OM_HTTP)?;
            all.om_calls += sum(&om, "om_requests_total");
            all.om_fsyncs += sum(&om, "raft_log_fsyncs_total");
        }
        for host in 1..=self.datanodes.count() {
            let datanode = self.metrics(host, DATANODE_HTTP)?;
            all.datanode_calls += sum(&datanode, "datanode_request_seconds_count");
            all.datanode_fsyncs += sum(&datanode, "raft_log_fsyncs_total");
            all.datanode_read_bytes += sum(&datanode, "datanode_read_bytes_total");
        }

        Ok(all)
    }

    fn metrics(&self, host: usize, port: u16) -> Result<String> {
        let address = self.hosts.address(host, port);
        match http::get_from(address, "/prom") {
            Ok((200, page)) => Ok(page),
            other => Err(BenchError::Program {
                name: format!("the server at {address}"),
                problem: format!("serves no metrics: {other:?}"),
            }),
        }
    }
}

impl System for Ozone<'_> {
    fn hosts(&self) -> &Hosts<'_> {
        &self.hosts
    }

    fn mount(&self) -> Result<Mount> {
        self.mount_with(None)
    }

    fn s3(&self) -> Result<S3> {
        Ok(s3_at(self.hosts.address(GATEWAY, S3_PORT)))
    }

    fn ozone(&self) -> Result<&Ozone<'_>> {
        Ok(self)
    }
}
