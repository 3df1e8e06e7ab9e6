//! The network of the failover tests.

use ozone_tests::network::{Network, Subnet};

pub(super) const SUBNET: Subnet = Subnet::Loopback;

/// The address of a host, which is counted from 1.
pub(super) fn address(host: usize) -> String {
    SUBNET.address(host).to_string()
}

#[test]
fn cut_links_drop_packets_silently_and_spare_other_hosts() {
    use std::net::UdpSocket;

    let network = Network::new(SUBNET, 3);
    let bind = |host| network.on(host, || UdpSocket::bind((address(host), 9)).unwrap());
    let [one, two, three] = [1, 2, 3].map(bind);
    three.set_read_timeout(Some(crate::long::TIMEOUT)).unwrap();
    let send = |from: &UdpSocket, byte| from.send_to(&[byte], (address(3), 9)).unwrap();
    let receive = || {
        let mut byte = [0];
        three.recv(&mut byte).unwrap();
        byte[0]
    };
    let cuts: [&dyn Fn(bool); 2] = [&|up| network.set_plugged(1, up), &|up| {
        network.set_linked(1, 3, up)
    }];
    for set in cuts {
        set(false);
        send(&one, 1);
        send(&two, 2);
        assert_eq!(receive(), 2);
        set(true);
        send(&one, 3);
        assert_eq!(receive(), 3);
    }
}
