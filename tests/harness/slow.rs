//! Slow disks and slow links, whose delays a test changes while the servers run.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use nix::libc;
use nix::sched::{CloneFlags, unshare};

use crate::network::{Return, current_namespace, ip};
use crate::preload;

/// Delays the fsyncs of some processes, by a preloaded library (`slow.c`). They are fast at first.
pub struct SlowDisks {
    library: PathBuf,
    setting: PathBuf,
}

impl SlowDisks {
    /// Keeps its files in `dir`, under `name`.
    pub fn new(dir: &Path, name: &str) -> Self {
        let [source, library, setting] =
            ["c", "so", "ms"].map(|ending| dir.join(format!("{name}.{ending}")));
        fs::write(&source, include_str!("slow.c")).unwrap();
        fs::write(&setting, [0; 2]).unwrap();
        let mut compiler = preload::compiler(&source, &library);
        assert!(compiler.status().unwrap().success());
        Self { library, setting }
    }

    /// Returns the environment of the processes that have these disks.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        vec![
            ("LD_PRELOAD", self.library.clone()),
            ("FSYNC_DELAY_FILE", self.setting.clone()),
        ]
    }

    /// Makes the fsyncs of block files hang, or lets them continue.
    pub fn hold_blocks(&self, is_held: bool) {
        let file = File::options().write(true).open(&self.setting).unwrap();
        file.write_all_at(&[u8::from(is_held)], 2).unwrap();
    }

    pub fn set_fsync(&self, time: Duration) {
        let ms = u16::try_from(time.as_millis()).unwrap();
        let file = File::options().write(true).open(&self.setting).unwrap();
        file.write_all_at(&ms.to_ne_bytes(), 0).unwrap();
    }
}

/// A loopback network that routes chosen packets through a thread, because many kernels lack `netem`.
///
/// While it exists, the creating thread is on that network, and so are the threads and processes that it starts.
pub struct SlowLinks {
    _outside: Return,
    round_trip: Arc<Mutex<Duration>>,
}

impl SlowLinks {
    #[expect(clippy::new_without_default, reason = "moves the calling thread")]
    pub fn new() -> Self {
        let outside = Return(current_namespace());
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace: run the tests as root");
        let device = tun("slow");
        for (key, value) in [
            ("slow/route_localnet", "1"),
            ("slow/accept_local", "1"),
            ("slow/rp_filter", "0"),
            ("all/rp_filter", "0"),
        ] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{key}"), value).unwrap();
        }
        ip(
            "link set lo up\nlink set slow up mtu 65535 txqueuelen 10000\n\
            route add default dev slow table 9 src 127.0.0.1\nrule add pref 9 lookup local\nrule del pref 0\n",
        );
        let round_trip = Arc::<Mutex<Duration>>::default();
        reflect(device, round_trip.clone());
        Self {
            _outside: outside,
            round_trip,
        }
    }

    /// Delays the connections to `port`.
    pub fn delay_port(&self, port: u16) {
        for side in ["sport", "dport"] {
            ip(&format!("rule add pref 1 iif lo {side} {port} lookup 9\n"));
        }
    }

    /// Delays all connections.
    pub fn delay_all(&self) {
        ip("rule add pref 1 iif lo lookup 9\n");
    }

    pub fn set_round_trip(&self, time: Duration) {
        *self.round_trip.lock().unwrap() = time;
    }
}

impl Drop for SlowLinks {
    /// Ends the threads.
    fn drop(&mut self) {
        ip("link delete slow\n");
    }
}

fn tun(name: &str) -> File {
    let device = File::options().read(true).write(true).open("/dev/net/tun");
    let device = device.expect("/dev/net/tun: run the tests as root");
    let flags = (libc::IFF_TUN | libc::IFF_NO_PI) as u16;
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());
    // SAFETY: the call accesses one `ifreq`, which is the size of `request`.
    #[allow(unsafe_code)]
    let result = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
    nix::errno::Errno::result(result).expect("a TUN device");
    device
}

/// Returns each packet to the kernel after half a round trip. The windows of TCP bound the queue.
fn reflect(mut device: File, round_trip: Arc<Mutex<Duration>>) {
    let (queue, packets) = mpsc::channel();
    let mut input = device.try_clone().unwrap();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length) = input.read(&mut buffer) {
            let due = Instant::now() + *round_trip.lock().unwrap() / 2;
            queue.send((due, buffer[..length].to_vec())).unwrap();
        }
    });
    thread::spawn(move || {
        for (due, packet) in packets {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            // Fails once the device is deleted.
            let _ = device.write_all(&packet);
        }
    });
}
