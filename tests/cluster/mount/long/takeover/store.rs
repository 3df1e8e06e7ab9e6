//! The long tests of [`crate::takeover::store`].

use nix::sys::signal::Signal;
use ozone_tests::cluster::EVICTION_TIMEOUT;
use ozone_tests::{Cluster, ClusterOptions};

use crate::locks::program::Program;
use crate::takeover::lock_holder;
use crate::takeover::store::Node;

#[test]
fn a_successor_after_an_eviction_fails_the_holder_of_a_lost_lock_and_serves_new_work() {
    let options = ClusterOptions::single_replica().evicting_after(EVICTION_TIMEOUT);
    let mut node = Node::on(Cluster::start(options));
    let holder = lock_holder(&node.here("file"));
    node.end_guard(Signal::SIGTERM);
    let rival = Program::open(&node.there("file"));
    rival.run("lock('flock', 'write', wait=True) or write('new') or os.fsync(fd)");
    node.start_guard();
    assert_eq!(holder.eval("write('bad') or os.fsync(fd)"), "EIO");
    holder.eval("os.close(fd)");
    assert_eq!(holder.eval("start() or read()"), "new");
    holder.run("write('end') or os.fsync(fd)");
}
