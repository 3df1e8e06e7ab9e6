//! The reaper: a small process that ends a mount whose last server is dead.
//!
//! A thread that invalidates a page waits uninterruptibly for the page lock, which a read or write on this mount may
//! hold. The kernel aborts that request only when the last descriptor of the connection is closed, and the blocked
//! thread holds one. A kill at that moment would leave an unkillable process and hung applications. The reaper detects
//! that the other threads have exited, fails all remaining requests, and returns after the server's last thread.
//! Its caller then reports the death to the OM.

use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use futures::future::BoxFuture;
use nix::libc;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::unix::AsyncFd;
use tokio::signal::unix::{SignalKind, signal};

use crate::fuse::init::max_write;
use crate::fuse::notify_threads::clone_device;

/// The subcommand that runs the reaper. Its argument is the pid of the server.
pub const COMMAND: &str = "mount-reaper";
/// The reaper's environment variable with the text from which it reports the death.
pub const INPUT_ENV: &str = "OZONE_REAPER_INPUT";

/// More than the headers of any request, in bytes.
const HEADER_ROOM: usize = 64 << 10;
/// `FUSE_FORGET`, `FUSE_INTERRUPT` and `FUSE_BATCH_FORGET` in the kernel's fuse.h.
const NO_REPLY_OPCODES: [u32; 3] = [2, 36, 42];
/// Size of an error reply (`fuse_out_header`), in bytes.
const REPLY_SIZE: usize = 16;

/// A reaper process. It begins its work when this is dropped, or when the process ends.
pub struct Reaper {
    child: Child,
    /// Closes once only the threads with private descriptor tables are left.
    alive: PipeWriter,
}

impl Reaper {
    /// Starts `program` as the reaper of the process `server` and of the connection of `device`. Blocks.
    pub fn start(
        program: &Path,
        server: u32,
        input: &str,
        device: BorrowedFd<'_>,
    ) -> io::Result<Self> {
        // The requests that the server has read end only with the last descriptor of its own device.
        let device = clone_device(device)?;
        let (ended, alive) = io::pipe()?;
        let mut command = Command::new(program);
        command.args([COMMAND, &server.to_string()]);
        command.env(INPUT_ENV, input);
        command.stdin(ended).stdout(device).stderr(Stdio::null());
        // The reaper must survive a Ctrl-C for the mount, and its working directory must keep no filesystem busy.
        command.process_group(0).current_dir("/");
        let child = command.spawn()?;
        Ok(Self { child, alive })
    }

    /// Stops the reaper after the last commit. Blocks until it has exited.
    pub(crate) fn end(self) {
        let Self { mut child, alive } = self;
        drop(alive);
        // The reaper may have exited already. Its status does not matter.
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// Runs the reaper of process `server`. Standard input reaches EOF when the server dies; standard output is the FUSE
/// device. Succeeds only after the server has ended. A thread may then still read the device.
pub fn reap(server: i32) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        let Some(server) = Pid::from_raw(server) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        // A service manager signals all processes of a service, but the reaper must outlive the mount.
        let ignored = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ];
        let _handlers = ignored.map(signal);
        let server = match pidfd_open(server, PidfdFlags::empty()) {
            Err(rustix::io::Errno::SRCH) => return Ok(()),
            opened => opened?,
        };
        let device = File::from(std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?);
        let mut ended = tokio::io::stdin();
        tokio::io::copy(&mut ended, &mut tokio::io::sink()).await?;
        let _refusing = tokio::task::spawn_blocking(move || refuse(&device));
        // SAFETY: `server` owns its descriptor, which stays the same for its lifetime.
        #[allow(unsafe_code)]
        let server = unsafe { AsyncFd::register(server) }?;
        server.readable().await.map(drop)
    })
}

/// Fails all requests until the connection ends.
fn refuse(mut device: &File) {
    let mut request = vec![0; max_write() + HEADER_ROOM];
    loop {
        match device.read(&mut request) {
            Ok(length) => {
                // The write fails if the request has ended already.
                let _ = refusal(&request[..length]).map(|reply| device.write_all(&reply));
            }
            Err(error) => match error.raw_os_error() {
                Some(libc::ENOENT | libc::EINTR | libc::EAGAIN) => {}
                _ => return,
            },
        }
    }
}

/// Returns an ENOTCONN reply, or `None` if the request takes no reply.
fn refusal(request: &[u8]) -> Option<[u8; REPLY_SIZE]> {
    let operation = request.get(4..8)?.try_into().ok()?;
    if NO_REPLY_OPCODES.contains(&u32::from_ne_bytes(operation)) {
        return None;
    }
    let mut reply = [0; REPLY_SIZE];
    reply[..4].copy_from_slice(&16u32.to_ne_bytes());
    reply[4..8].copy_from_slice(&(-libc::ENOTCONN).to_ne_bytes());
    reply[8..].copy_from_slice(request.get(8..16)?);
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a request header: length, opcode and request id.
    fn request(operation: u32, number: u64) -> Vec<u8> {
        let mut request = 40u32.to_ne_bytes().to_vec();
        request.extend(operation.to_ne_bytes());
        request.extend(number.to_ne_bytes());
        request.extend([0; 24]);
        request
    }

    #[test]
    fn only_requests_that_expect_a_reply_are_refused() {
        let reply = refusal(&request(15, 0x0102_0304)).unwrap();
        assert_eq!(reply[..4], 16u32.to_ne_bytes());
        assert_eq!(reply[4..8], (-107i32).to_ne_bytes());
        assert_eq!(reply[8..], 0x0102_0304u64.to_ne_bytes());
        for operation in NO_REPLY_OPCODES {
            assert!(refusal(&request(operation, 7)).is_none());
        }
        assert!(refusal(&[0; 7]).is_none());
    }
}
