//! CephFS with encrypted links: one monitor, one MDS, and three OSDs with BlueStore on sparse files.

use std::process::Command;

use uuid::Uuid;

use super::System;
use crate::deployed::site::{GATEWAY, Hosts, Mount, STORAGE};
use crate::error::Result;

const MONITOR: usize = STORAGE[0];
const MONITOR_PORT: u16 = 3300;

const SETTINGS: &str = r#"
# The path of a socket could be too long.
admin_socket = ""
mon_cluster_log_to_file = false
mon_data_avail_crit = 1
ms_bind_msgr1 = false
ms_cluster_mode = secure
ms_service_mode = secure
ms_client_mode = secure
osd_pool_default_size = 3
# No write succeeds with fewer copies, so an active MDS proves that all OSDs run.
osd_pool_default_min_size = 3
osd_pool_default_pg_autoscale_mode = off
# All hosts have the same name.
osd_crush_chooseleaf_type = 0
bluestore_block_size = 20G
"#;

pub(super) struct CephFs<'a>(Hosts<'a>);

impl<'a> CephFs<'a> {
    pub(super) fn start(hosts: Hosts<'a>) -> Result<Self> {
        let system = Self(hosts);
        let hosts = &system.0;
        system.format()?;
        hosts.start(MONITOR, "mon", &system.command("ceph-mon", "-f -i a"))?;
        for (n, host) in STORAGE.into_iter().enumerate() {
            let id = Uuid::new_v4();
            hosts.create_dir(&format!("osd.{n}"))?;
            system.administer(&format!("osd new {id} {n}"))?;
            let format = format!("-i {n} --mkfs --osd-uuid {id}");
            hosts.run(host, &mut system.command("ceph-osd", &format))?;
            hosts.start(
                host,
                "osd",
                &system.command("ceph-osd", &format!("-f -i {n}")),
            )?;
        }
        system.administer("osd pool create metadata 8")?;
        system.administer("osd pool create data 32")?;
        system.administer("fs new work metadata data")?;
        hosts.create_dir("mds.a")?;
        let mut mds = hosts.start(GATEWAY, "mds", &system.command("ceph-mds", "-f -i a"))?;
        mds.wait_until(|| {
            system
                .administer("mds stat")
                .is_ok_and(|it| it.contains("up:active"))
        })?;
        Ok(system)
    }

    /// Writes the configuration, the keys and the monitor's database.
    fn format(&self) -> Result<()> {
        let (hosts, id) = (&self.0, Uuid::new_v4());
        let (dir, address) = (hosts.dir().display(), hosts.address(MONITOR, MONITOR_PORT));
        let (keyring, map) = (format!("{dir}/keyring"), format!("{dir}/monmap"));
        let mut lines = vec![
            format!("[global]\nfsid = {id}"),
            format!("mon_host = v2:{address}"),
            format!("public_network = {}/24", address.ip()),
            format!("keyring = {keyring}"),
            format!("log_file = {dir}/$name.log"),
        ];
        lines.extend(["run", "crash"].map(|it| format!("{it}_dir = {dir}")));
        lines.extend(["mon", "osd", "mds"].map(|it| format!("{it}_data = {dir}/$name")));
        hosts.write("ceph.conf", &(lines.join("\n") + SETTINGS))?;
        let run = |program, line: &str, file: &str| {
            hosts.run(MONITOR, self.command(program, line).arg(file))
        };
        run("ceph-authtool", "--create-keyring", &keyring)?;
        for name in ["mon.", "client.admin", "mds.a", "osd.0", "osd.1", "osd.2"] {
            let mut command = self.command("ceph-authtool", "");
            command.args([&keyring, "--gen-key", "--name", name]);
            for role in ["mon", "osd", "mds", "mgr"] {
                command.args(["--cap", role, "allow *"]);
            }
            hosts.run(MONITOR, &mut command)?;
        }
        run(
            "monmaptool",
            &format!("--create --fsid {id} --addv a [v2:{address}]"),
            &map,
        )?;
        hosts.create_dir("mon.a")?;
        run("ceph-mon", "--mkfs -i a --monmap", &map)?;
        Ok(())
    }

    fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(program);
        command.env("CEPH_CONF", self.0.dir().join("ceph.conf"));
        command.args(line.split_whitespace());
        command
    }

    /// Sends a command to the monitor, and waits for its start if necessary.
    fn administer(&self, line: &str) -> Result<String> {
        let line = format!("--connect-timeout 120 {line}");
        self.0.run(MONITOR, &mut self.command("ceph", &line))
    }
}

impl System for CephFs<'_> {
    fn hosts(&self) -> &Hosts<'_> {
        &self.0
    }

    fn mount(&self) -> Result<Mount> {
        self.0.mount(|point| {
            let mut command = self.command("ceph-fuse", "-f");
            command.arg(point);
            command
        })
    }
}
