//! Fixed ports for servers that a test restarts.

use std::net::{TcpListener, UdpSocket};

use rand::RngExt;

/// Below the ephemeral ports and those that `ozone up` picks, so that the port of a stopped server stays free.
const RANGE: std::ops::Range<u16> = 4_000..9_800;

/// Returns `count` free TCP ports, reserved against all other tests until this process exits.
pub fn free_ports(count: usize) -> Vec<u16> {
    let mut rng = rand::rng();
    let candidates = std::iter::repeat_with(|| rng.random_range(RANGE));
    candidates
        .filter(|port| reserve(*port))
        .take(count)
        .collect()
}

/// The UDP port of the same number is the reservation: it works across processes, and the kernel releases it at exit.
fn reserve(port: u16) -> bool {
    let address = ("127.0.0.1", port);
    UdpSocket::bind(address).map(std::mem::forget).is_ok() && TcpListener::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn concurrent_clusters_share_no_port() {
        let created: Vec<_> = (0..8)
            .map(|_| std::thread::spawn(|| free_ports(60)))
            .collect();
        let ports: Vec<_> = created
            .into_iter()
            .flat_map(|created| created.join().expect("ports"))
            .collect();
        let different: BTreeSet<_> = ports.iter().collect();
        assert_eq!(different.len(), ports.len());
        assert!(ports.iter().all(|port| RANGE.contains(port)));
    }
}
