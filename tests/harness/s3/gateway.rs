//! The S3 gateway of a multi-process cluster.

use std::net::TcpStream;
use std::process::{Child, Stdio};

use nix::sys::signal::Signal;

use super::{S3, TIMEOUT};
use crate::Daemons;
use crate::cluster::send_signal;
use crate::ports::free_ports;
use crate::wait::wait_for;

/// A standalone gateway process. Killed on drop.
pub struct Gateway {
    /// The process.
    pub child: Child,
    /// A client of the gateway.
    pub s3: S3,
}

impl Gateway {
    /// Starts a gateway, and sets the secret of `user`.
    pub fn start(daemons: &Daemons, user: &str) -> Self {
        Self::start_with(daemons, user, &[])
    }

    /// Like [`start`](Self::start), with further arguments.
    pub fn start_with(daemons: &Daemons, user: &str, args: &[&str]) -> Self {
        let endpoint = format!("127.0.0.1:{}", free_ports(1)[0]);
        let address = format!("ozone.s3g.http-address={endpoint}");
        let child = daemons
            .command(&["s3g", "--set", &address])
            .args(args)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let secret = "secret of the tests";
        daemons.succeed(&["s3", "setsecret", "-u", user, "-s", secret]);
        let s3 = S3 {
            endpoint,
            id: user.to_owned(),
            secret: secret.to_owned(),
        };
        let gateway = Self { child, s3 };
        wait_for(TIMEOUT, || {
            gateway
                .listens()
                .then_some(())
                .ok_or_else(|| "the gateway is not listening".to_owned())
        });
        gateway
    }

    /// Whether the gateway accepts connections.
    pub fn listens(&self) -> bool {
        TcpStream::connect(&self.s3.endpoint).is_ok()
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal);
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
