//! MooseFS, SeaweedFS and MinIO, each with its data on three hosts.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use ozone_tests::content::write_durably;
use ozone_tests::s3::S3;

use super::{SECRET, System, USER, s3_at};
use crate::deployed::site::{GATEWAY, Hosts, Mount, STORAGE, output};
use crate::error::Result;

const MASTER: usize = STORAGE[0];

pub(super) struct MooseFs<'a>(Hosts<'a>);

impl<'a> MooseFs<'a> {
    const CLIENT_PORT: u16 = 9421;

    pub(super) fn start(program: &Path, hosts: Hosts<'a>) -> Result<Self> {
        let serve = |host, role: &'static str, program: &Path, settings: String| {
            let state = hosts.create_dir(&format!("{role}{host}"))?;
            let text = format!(
                "WORKING_USER = root\nWORKING_GROUP = root\nDATA_PATH = {state}\n{settings}\n"
            );
            let file = hosts.write(&format!("{role}{host}.cfg"), &text)?;
            hosts.start(host, role, Command::new(program).args(["-f", "-c", &file]))
        };
        hosts.create_dir(&format!("master{MASTER}"))?;
        hosts.write(&format!("master{MASTER}/metadata.mfs"), "MFSM NEW")?;
        let exports = hosts.write("exports", "* / rw,alldirs,admin,maproot=0:0\n")?;
        let settings = format!("EXPORTS_FILENAME = {exports}\nCHANGELOG_SAVE_MODE = 2");
        let mut master = serve(MASTER, "master", program, settings)?;
        master
            .wait_until(|| TcpStream::connect(hosts.address(MASTER, Self::CLIENT_PORT)).is_ok())?;
        for host in STORAGE {
            let disk = hosts.create_dir(&format!("disk{host}"))?;
            let disks = hosts.write(&format!("disks{host}"), &format!("{disk}\n"))?;
            let ip = hosts.ip(MASTER);
            let settings = format!(
                "HDD_CONF_FILENAME = {disks}\nMASTER_HOST = {ip}\nHDD_FSYNC_BEFORE_CLOSE = 1"
            );
            serve(host, "chunkserver", "mfschunkserver".as_ref(), settings)?;
        }
        let system = Self(hosts);
        let mount = system.mount()?;
        output(Command::new("mfssetgoal").arg("3").arg(mount.path()))?;
        output(Command::new("mfssettrashtime").arg("0").arg(mount.path()))?;
        // MooseFS writes fewer copies until all chunk servers have registered.
        let probe = mount.path().join("probe");
        master.wait_until(|| {
            write_durably(&probe, b"probe").is_ok()
                && output(Command::new("mfsfileinfo").arg(&probe))
                    .is_ok_and(|info| info.contains("copy 3"))
        })?;
        Ok(system)
    }
}

impl System for MooseFs<'_> {
    fn hosts(&self) -> &Hosts<'_> {
        &self.0
    }

    fn mount(&self) -> Result<Mount> {
        self.0.mount(|point| {
            let mut command = Command::new("mfsmount");
            command
                .arg(point)
                .args(["-f", "-H", &self.0.ip(MASTER).to_string()]);
            command
        })
    }
}

pub(super) struct SeaweedFs<'a> {
    program: &'a Path,
    hosts: Hosts<'a>,
}

impl<'a> SeaweedFs<'a> {
    const MASTER_PORT: u16 = 9333;
    const FILER_PORT: u16 = 8888;
    const S3_PORT: u16 = 8333;

    pub(super) fn start(program: &'a Path, hosts: Hosts<'a>) -> Result<Self> {
        let serve = |host, role: &'static str, dir_option: &str, options: &[&str]| {
            let dir = hosts.create_dir(&format!("{role}{host}"))?;
            let mut command = Command::new(program);
            command.args([
                "-logtostderr",
                role,
                "-ip",
                &hosts.ip(host).to_string(),
                dir_option,
                &dir,
            ]);
            command.envs([
                ("AWS_ACCESS_KEY_ID", USER),
                ("AWS_SECRET_ACCESS_KEY", SECRET),
            ]);
            hosts.start(host, role, command.args(options))
        };
        let address = hosts.address(MASTER, Self::MASTER_PORT);
        let join = format!("-master={address}");
        let options = ["-defaultReplication=002", "-telemetry=false", "-peers=none"];
        let mut master = serve(MASTER, "master", "-mdir", &options)?;
        for host in STORAGE {
            serve(host, "volume", "-dir", &[&join, "-max=50"])?;
        }
        // By default, the sockets remain in /tmp.
        let sockets = ["localSocket", "s3.localSocket"].map(|name| format!("-{name}=@{name}"));
        let mut filer = serve(
            GATEWAY,
            "filer",
            "-defaultStoreDir",
            &[&join, "-s3", &sockets[0], &sockets[1]],
        )?;
        filer.wait_until(|| TcpStream::connect(hosts.address(GATEWAY, Self::S3_PORT)).is_ok())?;
        master.wait_for_page(address, "/dir/assign")?;
        Ok(Self { program, hosts })
    }
}

impl System for SeaweedFs<'_> {
    fn hosts(&self) -> &Hosts<'_> {
        &self.hosts
    }

    fn mount(&self) -> Result<Mount> {
        let filer = self.hosts.address(GATEWAY, Self::FILER_PORT).to_string();
        self.hosts.mount(|point| {
            let mut command = Command::new(self.program);
            command.args([
                "-logtostderr",
                "mount",
                "-filer",
                &filer,
                "-filer.path=/work",
            ]);
            command.arg("-dir").arg(point);
            command.arg("-cacheDir").arg(point.with_extension("cache"));
            command.arg(format!("-localSocket=@{}", uuid::Uuid::new_v4()));
            command
        })
    }

    fn s3(&self) -> Result<S3> {
        Ok(s3_at(self.hosts.address(GATEWAY, Self::S3_PORT)))
    }
}

pub(super) struct Minio<'a>(Hosts<'a>);

impl<'a> Minio<'a> {
    const PORT: u16 = 9000;

    pub(super) fn start(program: &Path, hosts: Hosts<'a>) -> Result<Self> {
        let dir = hosts.dir().display();
        let drives = STORAGE
            .map(|host| format!("http://{}{dir}/disk{host}", hosts.address(host, Self::PORT)));
        let mut command = ozone_tests::minio::server(program, USER, SECRET);
        // Accepts drives on the root filesystem.
        command.env("MINIO_CI_CD", "1").args(drives);
        let servers = STORAGE.map(|host| (host, hosts.start(host, "minio", &command)));
        for (host, server) in servers {
            server?.wait_for_page(hosts.address(host, Self::PORT), "/minio/health/cluster")?;
        }
        Ok(Self(hosts))
    }
}

impl System for Minio<'_> {
    fn hosts(&self) -> &Hosts<'_> {
        &self.0
    }

    fn s3(&self) -> Result<S3> {
        Ok(s3_at(self.0.address(MASTER, Self::PORT)))
    }
}
