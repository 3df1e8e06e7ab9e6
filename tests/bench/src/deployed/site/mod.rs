//! The hosts of all systems. They share the machine's cores, disk and page cache.

mod delay;
mod disks;
mod process;
mod usage;

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ozone_tests::network::{Network, Subnet};
use parking_lot::Mutex;

pub(super) use self::disks::{Direction, Disks};
pub(crate) use self::process::output;
pub(super) use self::process::{Mount, Server};
use self::usage::{Processes, WakeUps};
pub(super) use self::usage::{Usage, cpu_seconds, nanoseconds, wake_ups};
use crate::error::{Result, io_error, system_error};
use crate::measure::median;

/// MooseFS rejects loopback addresses.
const SUBNET: Subnet = Subnet::Private;
/// The host of all clients. Only its link is delayed.
const CLIENT: usize = 1;
/// The hosts of a system that store data.
pub(super) const STORAGE: [usize; 3] = [1, 2, 3];
/// The host of a system that runs its gateway. Only further datanodes follow it.
pub(super) const GATEWAY: usize = 4;

pub(super) struct Site {
    network: Network,
}

impl Site {
    /// Creates the clients' host, and `hosts` hosts for servers.
    pub(super) fn new(hosts: usize, delay: Duration) -> Result<Self> {
        let network = Network::new(SUBNET, CLIENT + hosts);
        // A machine may default to BBR. Ten seconds after a connection's shortest round trip, that limits it to four
        // packets for 200 ms, so a short row would depend on the order of the turns.
        (CLIENT..=CLIENT + hosts).for_each(|host| network.use_reno(host));
        let devices = ["near", "far"];
        delay::start(devices, delay)?;
        network.splice(CLIENT, devices);
        Ok(Self { network })
    }

    /// Runs `action` on the clients' host.
    pub(super) fn as_client<T>(&self, action: impl FnOnce() -> T) -> T {
        self.network.on(CLIENT, action)
    }

    /// Returns `count` hosts after the first `skip`, for a system that keeps its data in `dir`.
    pub(super) fn hosts(&self, skip: usize, count: usize, dir: &Path) -> Result<Hosts<'_>> {
        fs::create_dir(dir).map_err(io_error("create", dir))?;
        Ok(Hosts {
            network: &self.network,
            offset: CLIENT + skip,
            count,
            dir: dir.canonicalize().map_err(io_error("find", dir))?,
            processes: Mutex::default(),
        })
    }

    /// Returns the median time of a TCP handshake between a client and a server, in milliseconds.
    pub(super) fn round_trip_ms(&self) -> Result<f64> {
        let measure = || -> io::Result<f64> {
            let server = CLIENT + 1;
            let listener = self
                .network
                .on(server, || TcpListener::bind((SUBNET.address(server), 0)))?;
            let mut times = Vec::new();
            for _ in 0..21 {
                sleep(Duration::from_millis(10));
                let start = Instant::now();
                let _stream = TcpStream::connect(listener.local_addr()?)?;
                times.push(start.elapsed().as_secs_f64() * 1e3);
            }
            Ok(median(&times))
        };
        self.as_client(measure)
            .map_err(system_error("measure the round trip"))
    }
}

/// The hosts and the directory of one system. A drop kills its servers.
pub(super) struct Hosts<'a> {
    network: &'a Network,
    offset: usize,
    count: usize,
    dir: PathBuf,
    processes: Mutex<Processes>,
}

impl Hosts<'_> {
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Creates a subdirectory, and returns its path as text for a configuration.
    pub(super) fn create_dir(&self, name: &str) -> Result<String> {
        let dir = self.dir.join(name);
        fs::create_dir_all(&dir).map_err(io_error("create", &dir))?;
        Ok(dir.display().to_string())
    }

    /// Writes a file, and returns its path as text for a configuration.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<String> {
        let file = self.dir.join(name);
        fs::write(&file, text).map_err(io_error("write", &file))?;
        Ok(file.display().to_string())
    }

    pub(super) fn ip(&self, host: usize) -> Ipv4Addr {
        SUBNET.address(self.offset + host)
    }

    pub(super) fn address(&self, host: usize, port: u16) -> SocketAddr {
        (self.ip(host), port).into()
    }

    /// Limits the links of the storage hosts to `mbit` Mbit/s, or removes their limits.
    pub(super) fn set_rate(&self, mbit: Option<u32>) {
        for host in STORAGE {
            self.network.set_rate(self.offset + host, mbit);
        }
    }

    /// Returns the totals of the links, and of the servers and mounts that still run.
    pub(super) fn usage(&self) -> Usage {
        let traffic = |host| self.network.traffic(host) as f64;
        let servers: f64 = (1..=self.count)
            .map(|host| traffic(self.offset + host))
            .sum();
        let (client_link_bytes, processes) = (traffic(CLIENT), self.processes.lock());
        Usage {
            cpu_seconds: processes.cpu_seconds(),
            page_faults: processes.page_faults() as f64,
            client_link_bytes,
            // Both the sender and the receiver count a byte.
            link_bytes: (servers + client_link_bytes) / 2.0,
        }
    }

    /// Returns the role and the id of each server and mount that still runs.
    pub(super) fn processes(&self) -> Vec<(&'static str, i32)> {
        let processes = self.processes.lock();
        Vec::from_iter(processes.with_roles().map(|(role, it)| (role, it.pid)))
    }

    pub(super) fn wake_ups(&self) -> WakeUps {
        self.processes.lock().wake_ups()
    }

    /// Runs the command that `command` returns for a new mount point, on the host of the calling thread.
    pub(super) fn mount(&self, command: impl FnOnce(&Path) -> Command) -> Result<Mount> {
        let mount = Mount::start(&self.dir, command)?;
        self.processes.lock().add_mount(mount.process()?);
        Ok(mount)
    }

    /// Runs a command on a host, to its end.
    pub(super) fn run(&self, host: usize, command: &mut Command) -> Result<String> {
        self.network.on(self.offset + host, || output(command))
    }

    /// Starts a server on a host.
    pub(super) fn start(
        &self,
        host: usize,
        role: &'static str,
        command: &Command,
    ) -> Result<Server> {
        let log = self.dir.join(format!("{role}{host}.log"));
        let server = self
            .network
            .on(self.offset + host, || Server::start(command, log))?;
        self.processes.lock().add_server(role, server.process()?);
        Ok(server)
    }
}
