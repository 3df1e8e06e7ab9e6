//! Two mounts map one file: their stores are merged or refused, and a database with shared memory admits one mount.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::Signal;

use super::Fixture;
use crate::locks::program::Program;

pub(crate) fn mappers(paths: &[PathBuf; 2], size: usize) -> [Program; 2] {
    fs::write(&paths[0], vec![b'.'; size]).unwrap();
    paths
        .each_ref()
        .map(|it| Program::start(it, "start() or map_file()"))
}

#[test]
fn a_refused_store_of_a_program_that_has_exited_fails_the_next_rename_and_sync() {
    let it = Fixture::start();
    // The kernel may write the store back before the other mount's write.
    let is_reported = (0..10).any(|round| {
        let name = round.to_string();
        let [mapper, writer] = mappers(&[it.here(&name), it.there(&name)], 2);
        mapper.run("store(0, 'a')");
        writer.run("write('b') or os.fsync(fd)");
        drop((mapper, writer));
        fs::rename(it.here(&name), it.here("done")).is_err()
    });
    assert!(is_reported);
    assert!(fs::File::open(it.mount.path()).unwrap().sync_all().is_err());
}

#[test]
fn a_new_server_keeps_stores_to_other_pages_and_undoes_no_write() {
    let it = Fixture::start();
    for (name, at) in [("other", 4096), ("same", 1)] {
        let paths = [it.there(name), it.here(name)];
        let [writer, mapper] = mappers(&paths, 8192);
        // The write must reach the file while the page is dirty, so the server misses its notice.
        mapper.run(&format!("store({at}, 'a')"));
        crate::locks::program::signal(it.mount.pid(), Signal::SIGSTOP);
        writer.run("write('b') or os.fsync(fd)");
        it.crash();
        let (reply, stored) = (mapper.eval("mapped.flush()"), fs::read(&paths[0]).unwrap());
        match (reply.as_str(), stored[0], stored[at]) {
            ("ok", b'b', b'a') => {}
            ("EIO", b'b', b'.') if name == "same" => {}
            outcome => panic!("{name} page: {outcome:?}"),
        }
    }
}
