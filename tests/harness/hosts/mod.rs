//! Hosts with the Debian package. Each has its own network, processes, `/etc`, `/usr`, `/var`, `/srv` and `/mnt`.

pub mod manual;

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::cluster::binary;
use crate::network::{Network, Subnet};
use crate::shell::run;
use crate::wait::wait_for;

const PATIENCE: Duration = Duration::from_secs(240);
/// The first process of a host. `$0` holds its files, above those of the image `$1`. It ends with its standard input.
const BOOT: &str = r#"
for top in etc usr var; do
  mkdir -p "$0/$top" "$0/work/$top"
  tools=$(realpath -eq "${1:-$0}/tools/$top" || true)
  mount -t overlay -o "lowerdir=${1:+$1/$top:}/$top${tools:+:$tools},upperdir=$0/$top,workdir=$0/work/$top" overlay "/$top"
done
for top in srv mnt run; do mkdir -p "$0/$top"; mount --bind "$0/$top" "/$top"; done
ip route replace default dev eth0
echo booted
cat
"#;

/// The first process of the hosts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Init {
    /// The services run under the supervisor of `ozone host`.
    Shell,
    /// Needs cgroups.
    Systemd,
}

struct Machine {
    unshare: Child,
    /// With systemd.
    cgroup: Option<TempDir>,
}

impl Machine {
    fn boot(dir: &Path, image: &Path, init: Init) -> Self {
        let cgroup = (init == Init::Systemd).then(|| {
            let top = run(
                Path::new("/"),
                "findmnt",
                &["-nfo", "TARGET", "-t", "cgroup2"],
            );
            tempfile::tempdir_in(top.trim()).unwrap()
        });
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--pid",
            "--uts",
            "--ipc",
            "--kill-child",
            "--mount-proc",
            "sh",
            "-ec",
            match init {
                Init::Shell => BOOT,
                Init::Systemd => include_str!("systemd.sh"),
            },
        ]);
        command
            .args([dir, image])
            .args(cgroup.as_ref().map(TempDir::path))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut unshare = command.spawn().unwrap();
        let mut lines = BufReader::new(unshare.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().expect("the host boots").unwrap(), "booted");
        Self { unshare, cgroup }
    }

    /// Returns the options of `nsenter`.
    fn entrance(&self) -> [String; 5] {
        let namespaces = [
            ("mount", "mnt"),
            ("net", "net"),
            ("pid", "pid_for_children"),
            ("uts", "uts"),
            ("ipc", "ipc"),
        ];
        namespaces.map(|(kind, file)| format!("--{kind}=/proc/{}/ns/{file}", self.unshare.id()))
    }

    fn run(&self, script: &str) -> Output {
        let mut command = Command::new("nsenter");
        command
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command
            .args(self.entrance())
            .args(["sh", "-ec", script])
            .output()
            .unwrap()
    }
}

impl Drop for Machine {
    /// Ends the first process, a shell by closing its standard input. The kernel then kills all processes of the host.
    fn drop(&mut self) {
        let Some(cgroup) = &self.cgroup else {
            self.unshare.wait().unwrap();
            return;
        };
        std::fs::write(cgroup.path().join("cgroup.kill"), "1").unwrap();
        self.unshare.wait().unwrap();
        let path = cgroup.path().display().to_string();
        run(Path::new("/"), "find", &[&path, "-type", "d", "-delete"]);
    }
}

/// The hosts are counted from 1.
pub struct Hosts {
    machines: Vec<Option<Machine>>,
    init: Init,
    network: Network,
    dir: TempDir,
}

impl Hosts {
    /// Boots `count` hosts without systemd.
    pub fn new(count: usize) -> Self {
        Self::with_init(count, Init::Shell)
    }

    /// Boots `count` hosts with the package of this build.
    pub fn with_init(count: usize, init: Init) -> Self {
        Self::build(count, init, &binary(), None)
    }

    /// Boots `count` hosts with the package of `program`. They also have the files of the tree `tools`, such as `usr/bin/NAME`.
    pub fn with_software(count: usize, program: &Path, tools: Option<&Path>) -> Self {
        Self::build(count, Init::Shell, program, tools)
    }

    fn build(count: usize, init: Init, program: &Path, tools: Option<&Path>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/dist.sh");
        let program = program.display().to_string();
        run(
            dir.path(),
            "env",
            &[
                "DPKG_DEB_COMPRESSOR_TYPE=none",
                script,
                &program,
                "image/srv",
                "debian",
            ],
        );
        let network = Network::new(Subnet::Private, count);
        let installed = Machine::boot(&dir.path().join("image"), Path::new(""), Init::Shell)
            .run("dpkg --no-triggers -i /srv/ozone_*.deb");
        assert!(installed.status.success(), "{installed:?}");
        if let Some(tools) = tools {
            symlink(tools, dir.path().join("image/tools")).unwrap();
        }
        let machines = (0..count).map(|_| None).collect();
        let mut hosts = Self {
            machines,
            init,
            network,
            dir,
        };
        (1..=count).for_each(|host| hosts.boot(host));
        hosts
    }

    /// Returns the options with which `nsenter` enters a host, unless it has crashed.
    pub fn entrance(&self, host: usize) -> Option<String> {
        Some(self.machines[host - 1].as_ref()?.entrance().join(" "))
    }

    /// Returns the network between the hosts.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Starts a host with the files that it had.
    pub fn boot(&mut self, host: usize) {
        let [own, image] = [&host.to_string(), "image"].map(|name| self.dir.path().join(name));
        let init = self.init;
        self.machines[host - 1] = Some(self.network.on(host, || Machine::boot(&own, &image, init)));
        self.network.set_plugged(host, true);
        if init == Init::Systemd {
            self.eventually(host, "systemctl is-active multi-user.target");
        }
    }

    /// Lets systemd shut the host down, and boots it again.
    pub fn reboot(&mut self, host: usize) {
        let mut machine = self.machines[host - 1].take().unwrap();
        // The shutdown may kill this command.
        machine.run("systemctl reboot");
        machine.unshare.wait().unwrap();
        drop(machine);
        self.boot(host);
    }

    /// Copies an entry of `/srv`, also from a crashed host.
    pub fn copy(&self, name: &str, from: usize, to: usize) {
        let (from, to) = (format!("{from}/srv/{name}"), format!("{to}/srv"));
        run(self.dir.path(), "cp", &["-a", &from, &to]);
    }

    /// The other hosts notice only silence.
    pub fn crash(&mut self, host: usize) {
        self.network.set_plugged(host, false);
        self.machines[host - 1] = None;
    }

    /// Leaves a crashed host with nothing but the package.
    pub fn erase(&self, host: usize) {
        std::fs::remove_dir_all(self.dir.path().join(host.to_string())).unwrap();
    }

    /// Returns the standard output of a script, or all its output if it fails.
    pub fn attempt(&self, host: usize, script: &str) -> Result<String, String> {
        let output = self.machines[host - 1].as_ref().unwrap().run(script);
        let [out, errors] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        match output.status.success() {
            true => Ok(out.into_owned()),
            false => Err(format!("{out}{errors}")),
        }
    }

    /// Returns the output of a script that must succeed.
    #[track_caller]
    pub fn run(&self, host: usize, script: &str) -> String {
        eprintln!("host {host}: {script}");
        self.attempt(host, script).expect(script)
    }

    /// Repeats a script until it succeeds.
    pub fn eventually(&self, host: usize, script: &str) {
        eprintln!("host {host}, until it succeeds: {script}");
        wait_for(PATIENCE, || self.attempt(host, script));
    }

    /// Asserts that a script fails, and prints `reason`.
    #[track_caller]
    pub fn refuses(&self, host: usize, script: &str, reason: &str) {
        let error = self.attempt(host, script).expect_err(script);
        assert!(error.contains(reason), "{script}: {error}");
    }

    /// Waits for a finding of `rule` whose problem contains `phrase`. Leaves the output in `/srv/doctor` of `host`.
    pub fn finds(&self, rule: &str, phrase: &str, host: usize) {
        self.eventually(
            host,
            &format!("ozone doctor >/srv/doctor || true; grep '{phrase}.*\\[{rule}]' /srv/doctor"),
        );
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = ["-path", "*/log/*.log", "-exec", "tail", "-n20", "{}", "+"];
            eprintln!("{}", run(self.dir.path(), "find", &logs));
        }
    }
}
