//! The ways in which a server fails.

use nix::sys::signal::Signal;

use super::cluster::{Cluster, Server};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// SIGKILL, later a new start.
    Kill,
    /// SIGSTOP, later SIGCONT.
    Stop,
    /// All packets from and to the host vanish.
    Isolate,
    /// The packets between the server and the others of its role vanish. Clients still reach it.
    Split,
    /// The wall clock jumps by this many hours, and later back.
    Clock(i16),
}

impl Failure {
    /// Whether a leader that fails in this way must be replaced.
    pub(super) fn deposes(self) -> bool {
        !matches!(self, Self::Clock(_))
    }

    pub(super) fn begin(self, cluster: &mut Cluster, server: Server) {
        self.set(cluster, server, true);
    }

    /// Does not wait for the server to recover.
    pub(super) fn end(self, cluster: &mut Cluster, server: Server) {
        self.set(cluster, server, false);
    }

    fn set(self, cluster: &mut Cluster, server: Server, failed: bool) {
        match self {
            Self::Kill if failed => drop(cluster.running.remove(&server)),
            Self::Kill => cluster.spawn(server),
            Self::Stop if failed => cluster.running[&server].process.signal(Signal::SIGSTOP),
            Self::Stop => cluster.running[&server].process.signal(Signal::SIGCONT),
            Self::Isolate => cluster.network.set_plugged(server.host, !failed),
            Self::Split => {
                for peer in cluster.peers(server) {
                    cluster.network.set_linked(server.host, peer.host, !failed);
                }
            }
            Self::Clock(hours) if failed => cluster.running[&server].clock.shift(hours),
            Self::Clock(_) => cluster.running[&server].clock.shift(0),
        }
    }
}
