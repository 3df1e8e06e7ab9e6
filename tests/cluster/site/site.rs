//! Installs the site, and runs the functions of its scripts. `tests/site/hosts.sh` has the same numbers of hosts.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use ozone_tests::hosts::Hosts;
use ozone_tests::hosts::manual::{SERVER, join, page, wait_until_managers_are_known};
use ozone_tests::network::Subnet;
use ozone_tests::shell::run;
use tempfile::TempDir;

pub(crate) const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
pub(crate) const MANAGERS: [usize; 3] = [1, 2, 3];
const DATANODES: [usize; 3] = [4, 5, 6];
/// Each zone has a manager and a datanode.
const THIRD_ZONE: [usize; 2] = [3, 6];
const OLD_CLIENT: usize = 8;
pub(crate) const CLIENTS: [usize; 2] = [7, OLD_CLIENT];
/// Runs the load balancer and Prometheus, and does not join.
pub(crate) const EDGE: usize = 9;
/// The last host. It joins in the step `larger_host`.
const SPARE: usize = 10;

/// Deadline: a function that runs for so many seconds hangs. `eventually` of the scripts gives up before that.
const HANG_SECONDS: &str = "360";
/// Copies the files that the scripts read to `$0`, where all users may read them.
const COPY: &str = r#"
cp -r --parents tests/site tests/conformance/s3-clients scripts/steps.sh docs/operations "$0"
chmod -R a+rX "$0"
"#;

pub(crate) fn address(host: usize) -> Ipv4Addr {
    Subnet::Private.address(host)
}

/// Returns a command that mounts, with the FUSE features of that client.
fn with_kernel_of(client: usize, command: &str) -> String {
    match client {
        OLD_CLIENT => command.replace("ozone join", "OZONE_TEST_LINUX_5_14=1 ozone join"),
        _ => command.to_owned(),
    }
}

fn with_rack_of(server: usize, command: &str) -> String {
    let zone = (server - 1) % MANAGERS.len() + 1;
    format!("{command} --rack /zone{zone}/rack1")
}

pub(crate) struct Site {
    pub(crate) hosts: Hosts,
    /// Each host has it as `/run/site`.
    shared: TempDir,
    /// The directory that `scripts/setup.sh site-test` fills.
    tools: Option<PathBuf>,
}

impl Site {
    /// Installs the package of `program` with the commands of the manual.
    pub(crate) fn install(program: &Path, tools: Option<PathBuf>) -> Self {
        let servers = tools.as_ref().map(|it| it.join("servers"));
        assert!(
            servers.as_ref().is_none_or(|it| it.exists()),
            "programs are missing: run scripts/setup.sh site-test"
        );
        let site = Self {
            hosts: Hosts::with_software(SPARE, program, servers.as_deref()),
            shared: tempfile::tempdir().unwrap(),
            tools,
        };
        site.copy_scripts();
        (1..=SPARE).for_each(|host| site.prepare(host));

        let hosts = &site.hosts;
        hosts.run(1, &with_rack_of(1, &page("The first host")));
        let invite = |role, heading| {
            let printed = hosts.run(1, &format!("ozone host token {role}"));
            join(heading, &printed, 0)
        };
        for (role, servers) in [("manager", &MANAGERS[1..]), ("datanode", &DATANODES)] {
            for &host in servers {
                hosts.run(host, &with_rack_of(host, &invite(role, SERVER)));
            }
        }
        for host in CLIENTS {
            hosts.run(host, &with_kernel_of(host, &invite("client", "A client")));
        }
        (1..EDGE).for_each(|host| wait_until_managers_are_known(hosts, host));
        if let Err(output) = site.call(&["first_steps"]) {
            panic!("{output}");
        }
        site
    }

    /// Runs a step of `tests/site/steps.txt`. Returns its output if it fails.
    pub(crate) fn run(&mut self, step: &str) -> Result<(), String> {
        self.copy_scripts();
        let outcome = match step.split_once(':').unwrap_or((step, "")) {
            ("zone_loss", _) => self.lose_zone(),
            (name, variant) => self.call(&["run_step", name, variant]),
        };
        self.print_figures();
        // A program can leave its process group, or wait for its mount so that no signal ends it.
        if outcome.is_err() && self.call(&["clients_are_idle"]).is_err() {
            CLIENTS.into_iter().for_each(|host| self.hosts.crash(host));
            for host in CLIENTS {
                self.boot(host, &with_kernel_of(host, "mount /mnt/ozone"));
            }
        }
        outcome
    }

    pub(crate) fn shell_hint(&self) -> String {
        let script = self.shared.path().join("tests/site/run.sh");
        format!("A shell on host 7: bash {} on 7 bash", script.display())
    }

    /// Prints the measurements that a step has recorded with `figure`.
    fn print_figures(&self) {
        let file = self.shared.path().join("figures");
        if let Ok(figures) = fs::read_to_string(&file) {
            print!("{figures}");
            fs::remove_file(file).unwrap();
        }
    }

    fn lose_zone(&mut self) -> Result<(), String> {
        self.call(&["before_zone_loss"])?;
        THIRD_ZONE.into_iter().for_each(|it| self.hosts.crash(it));
        let outcome = self.call(&["during_zone_loss"]);
        for host in THIRD_ZONE {
            self.boot(host, "ozone host start");
        }
        outcome.and_then(|()| self.call(&["after_zone_loss"]))
    }

    fn boot(&mut self, host: usize, command: &str) {
        self.hosts.boot(host);
        self.prepare(host);
        self.hosts.run(host, command);
    }

    /// Gives a booted host its name, accounts and disks.
    fn prepare(&self, host: usize) {
        let shared = self.shared.path();
        let entrance = self.hosts.entrance(host).unwrap();
        fs::write(shared.join(format!("entrance{host}")), entrance).unwrap();
        let tools = self.tools.clone().unwrap_or_default();
        let (shared, tools) = (shared.display(), tools.display());
        let script = format!("bash '{shared}/tests/site/run.sh' prepare_host {host} '{tools}'");
        self.hosts.attempt(host, &script).unwrap();
    }

    fn copy_scripts(&self) {
        let shared = self.shared.path().to_str().unwrap();
        run(Path::new(REPOSITORY), "sh", &["-ec", COPY, shared]);
    }

    /// Runs a function of the scripts outside the hosts. Returns its output if it fails or hangs.
    fn call(&self, function: &[&str]) -> Result<(), String> {
        // A pipe would stay open as long as a program hangs.
        let log = tempfile::NamedTempFile::new().unwrap();
        let output = || File::options().append(true).open(&log).unwrap();
        let seconds = std::env::var("HANG_SECONDS").unwrap_or(HANG_SECONDS.to_owned());
        let mut script = Command::new("timeout")
            .args(["--verbose", "--signal=KILL", &seconds, "bash"])
            .arg(self.shared.path().join("tests/site/run.sh"))
            .args(function)
            .current_dir(&self.shared)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output())
            .stderr(output())
            .spawn()
            .unwrap();
        if script.wait().unwrap().success() {
            return Ok(());
        }
        // The group is empty unless the function has left programs behind.
        let _ = killpg(Pid::from_raw(script.id().cast_signed()), Signal::SIGKILL);
        Err(String::from_utf8_lossy(&fs::read(&log).unwrap()).into_owned())
    }
}
