//! A link with a fixed delay: a thread forwards frames between two tap devices. Many kernels lack `netem`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::prctl::set_timerslack;
use nix::unistd::gettid;

use super::process::output;
use crate::error::{Result, io_error};

const TUN: &str = "/dev/net/tun";
/// Bytes of an offloaded TCP segment with its headers.
const MAX_FRAME: usize = 66_000;
/// Maximum number of frames in flight. Further frames wait in the devices.
const MAX_FRAMES: usize = 512;

struct Frame {
    due: Instant,
    /// Index of the receiving device.
    to: usize,
    buffer: Vec<u8>,
    length: usize,
}

/// Creates two devices, and forwards between them until the process ends.
pub(super) fn start(names: [&str; 2], delay: Duration) -> Result<()> {
    let [near, far] =
        names.map(|name| tap(name).map_err(io_error("create a device with", Path::new(TUN))));
    let ends = [near?, far?];
    thread::spawn(move || {
        let thread = gettid().to_string();
        if let Err(error) = output(Command::new("chrt").args(["--fifo", "--pid", "1", &thread])) {
            eprintln!("the delay of the link will grow under load: {error}");
        }
        if let Err(error) = forward(&ends, delay) {
            eprintln!("the link has failed: {error}");
        }
    });
    Ok(())
}

/// Creates a device with segmentation offload, so that a stream costs one frame for each 64 KiB.
fn tap(name: &str) -> io::Result<File> {
    let device = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(TUN)?;
    let flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as u16;
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());
    let offloads = libc::c_ulong::from(libc::TUN_F_CSUM | libc::TUN_F_TSO4);
    // SAFETY: the first call accesses one `ifreq`, which is the size of `request`. The second takes an integer.
    #[allow(unsafe_code)]
    unsafe {
        Errno::result(libc::ioctl(
            device.as_raw_fd(),
            libc::TUNSETIFF,
            request.as_mut_ptr(),
        ))?;
        Errno::result(libc::ioctl(
            device.as_raw_fd(),
            libc::TUNSETOFFLOAD,
            offloads,
        ))?;
    }
    Ok(device)
}

fn forward(ends: &[File; 2], delay: Duration) -> io::Result<()> {
    set_timerslack(1)?;
    let mut free = vec![vec![0; MAX_FRAME]; MAX_FRAMES];
    let mut queue = VecDeque::<Frame>::new();
    loop {
        let now = Instant::now();
        let due = queue.partition_point(|frame| frame.due <= now);
        for frame in queue.drain(..due) {
            // A device that is down loses the frame.
            let _ = (&ends[frame.to]).write(&frame.buffer[..frame.length]);
            free.push(frame.buffer);
        }
        let timeout = queue
            .front()
            .map(|frame| frame.due.saturating_duration_since(Instant::now()));
        let events = if free.is_empty() {
            PollFlags::empty()
        } else {
            PollFlags::POLLIN
        };
        let mut polled = ends.each_ref().map(|end| PollFd::new(end.as_fd(), events));
        match ppoll(&mut polled, timeout.map(Into::into), None) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        for from in (0..2).filter(|end| polled[*end].any() == Some(true)) {
            while let Some(mut buffer) = free.pop() {
                match (&ends[from]).read(&mut buffer) {
                    Ok(length) => queue.push_back(Frame {
                        due: Instant::now() + delay,
                        to: 1 - from,
                        buffer,
                        length,
                    }),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        free.push(buffer);
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
    }
}
