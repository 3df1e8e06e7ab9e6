//! The examples of the documents, for tests that run them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::Cluster;
use crate::cluster::binary;

/// The first block of commands under a heading.
pub fn commands_under(page: &str, heading: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page
        .split_once(&format!("\n## {heading}\n"))
        .expect("the heading");
    let (_, block) = section.split_once("\n```sh\n").expect("a code block");
    block
        .split_once("\n```\n")
        .expect("the end of the code block")
        .0
        .to_owned()
}

/// Recreates the paths of `make up` in `home`, which is both the home and the working directory.
pub fn imitate_make_up(cluster: &Cluster, home: &Path) {
    fs::create_dir_all(home.join("ozone")).unwrap();
    symlink(cluster.mountpoint(), home.join("ozone/mnt")).unwrap();
    fs::create_dir(home.join("target")).unwrap();
    let programs = binary().parent().unwrap().to_owned();
    symlink(programs, home.join("target/debug")).unwrap();
}
