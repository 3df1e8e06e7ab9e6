//! A real MIT Kerberos KDC, with its own realm in a temporary directory.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::cluster::send_signal;
use crate::ports::free_ports;
use crate::wait::wait_for;

const REALM: &str = "OZONE.TEST";
const INSTALL_HINT: &str = "the Kerberos tests need MIT's KDC and tools: run scripts/setup.sh test";

/// A running KDC. It stops when it is dropped.
pub struct Kdc {
    dir: TempDir,
    server: Option<Child>,
}

impl Kdc {
    /// Creates the realm and starts its KDC on loopback.
    pub fn start() -> Self {
        Self::start_on(Ipv4Addr::LOCALHOST)
    }

    /// Like [`start`](Self::start), on an address of a private network.
    pub fn start_on(address: Ipv4Addr) -> Self {
        let mut kdc = Self {
            dir: tempfile::tempdir().expect("a directory"),
            server: None,
        };
        let (dir, port) = (kdc.dir.path().display(), free_ports(1)[0]);
        let settings = format!(
            "[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\nudp_preference_limit = 1\n\
             [realms]\n{REALM} = {{\nkdc = {address}:{port}\ndatabase_name = {dir}/principals\nkey_stash_file = {dir}/stash\n\
             kdc_listen = \"\"\nkdc_tcp_listen = {address}:{port}\n}}\n[logging]\ndefault = FILE:{dir}/log\n"
        );
        fs::write(kdc.settings_file(), settings).expect("the configuration");
        kdc.run("kdb5_util", &["create", "-s", "-r", REALM, "-P", "master"]);
        let mut server = kdc.command("krb5kdc", "");
        kdc.server = Some(
            server
                .arg("-n")
                .stderr(Stdio::null())
                .spawn()
                .expect(INSTALL_HINT),
        );
        wait_for(Duration::from_secs(60), || {
            std::net::TcpStream::connect((address, port)).map_err(|e| e.to_string())
        });
        kdc
    }

    fn file(&self, principal: &str, extension: &str) -> PathBuf {
        self.dir
            .path()
            .join(format!("{}.{extension}", principal.replace('/', "_")))
    }

    /// The realm's `krb5.conf`.
    pub fn settings_file(&self) -> PathBuf {
        self.dir.path().join("krb5.conf")
    }

    /// The file that [`add`](Self::add) writes.
    pub fn keytab(&self, principal: &str) -> PathBuf {
        self.file(principal, "keytab")
    }

    /// Returns the variables with which a process uses this realm, and the ticket cache of `principal`.
    pub fn environment(&self, principal: &str) -> Vec<(&'static str, PathBuf)> {
        let settings = self.settings_file();
        vec![
            ("KRB5_CONFIG", settings.clone()),
            ("KRB5_KDC_PROFILE", settings),
            ("KRB5RCACHEDIR", self.dir.path().to_owned()),
            ("KRB5CCNAME", self.file(principal, "cache")),
        ]
    }

    fn command(&self, program: &str, principal: &str) -> Command {
        let mut command = Command::new(program);
        command
            .envs(self.environment(principal))
            .env("PATH", "/usr/sbin:/usr/bin")
            .stdin(Stdio::null());
        command
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        succeed(self.command(program, "").args(arguments));
    }

    /// Creates a principal, and returns its keytab.
    pub fn add(&self, principal: &str) -> PathBuf {
        let keytab = self.keytab(principal);
        self.add_to(principal, &keytab);
        keytab
    }

    /// Creates a principal, and adds its key to `keytab`.
    pub fn add_to(&self, principal: &str, keytab: &Path) {
        self.run("kadmin.local", &["addprinc", "-randkey", principal]);
        self.run(
            "kadmin.local",
            &["ktadd", "-k", &keytab.to_string_lossy(), principal],
        );
    }

    /// Sends a signal to the KDC, such as SIGSTOP.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.server.as_ref().expect("the KDC runs").id(), signal);
    }

    /// Puts a ticket into the principal's cache.
    pub fn kinit(&self, principal: &str) {
        succeed(
            self.command("kinit", principal)
                .arg("-kt")
                .arg(self.keytab(principal))
                .arg(principal),
        );
    }

    /// Empties the principal's cache.
    pub fn kdestroy(&self, principal: &str) {
        succeed(&mut self.command("kdestroy", principal));
    }
}

fn succeed(command: &mut Command) {
    let output = command.output().expect(INSTALL_HINT);
    assert!(output.status.success(), "{command:?}: {output:?}");
}

impl Drop for Kdc {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
