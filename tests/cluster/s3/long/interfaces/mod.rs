//! For each kind of bucket, a write, overwrite, rename or delete through any interface is immediately visible through
//! all others, even with warm caches.

mod interface;

use std::collections::BTreeSet;

use ozone_tests::content::bytes;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

use self::interface::{Gateway, Interface, Mount, OzoneFs, Shell};

/// A kind of bucket, and its name in each interface.
struct BucketCase {
    /// The `ozone sh` commands that create the bucket.
    create_commands: &'static [&'static str],
    /// `volume/bucket` in the mount and in the shell.
    name: &'static str,
    /// `volume/bucket` in the second mount and in `ozone fs`.
    other_name: &'static str,
    s3_name: &'static str,
    /// Whether `ozone fs` supports the bucket.
    has_paths: bool,
}

#[test]
fn all_interfaces_are_coherent_in_a_filesystem_bucket() {
    matrix(&BucketCase {
        create_commands: &["bucket create s3v/files --layout FILE_SYSTEM_OPTIMIZED"],
        name: "s3v/files",
        other_name: "s3v/files",
        s3_name: "files",
        has_paths: true,
    });
}

#[test]
fn all_interfaces_are_coherent_in_an_object_store() {
    matrix(&BucketCase {
        create_commands: &["bucket create s3v/objects --layout OBJECT_STORE"],
        name: "s3v/objects",
        other_name: "s3v/objects",
        s3_name: "objects",
        has_paths: false,
    });
}

#[test]
fn all_interfaces_are_coherent_through_a_bucket_link() {
    matrix(&BucketCase {
        create_commands: &[
            "volume create vol",
            "bucket create vol/source --layout FILE_SYSTEM_OPTIMIZED",
            "bucket link vol/source s3v/link",
        ],
        name: "vol/source",
        other_name: "s3v/link",
        s3_name: "link",
        has_paths: true,
    });
}

/// Inline, one chunk, empty, and several chunks.
const SIZES: [usize; 4] = [5, 20_000, 0, (1 << 20) + 1];
const DIR: &str = "dir";

/// Tests every ordered pair of interfaces.
fn matrix(case: &BucketCase) {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "root");
    // The gateway creates its volume with the first bucket.
    assert_eq!(s3.call("PUT", "/first", b"").status, 200);
    for command in case.create_commands {
        let words: Vec<_> = ["sh"].into_iter().chain(command.split(' ')).collect();
        let output = cluster.ozone(&words);
        assert!(output.status.success(), "{command}: {output:?}");
    }
    let second = cluster.mount_again();
    let mut interfaces: Vec<Box<dyn Interface + '_>> = vec![
        Box::new(Mount {
            name: "the mount",
            bucket: cluster.mountpoint().join(case.name),
        }),
        Box::new(Mount {
            name: "the second mount",
            bucket: second.path().join(case.other_name),
        }),
        Box::new(Shell {
            cluster: &cluster,
            bucket: case.name.to_owned(),
        }),
        Box::new(Gateway {
            s3,
            bucket: case.s3_name.to_owned(),
        }),
    ];
    if case.has_paths {
        interfaces.push(Box::new(OzoneFs {
            cluster: &cluster,
            bucket: format!("/{}", case.other_name),
        }));
    }
    let interfaces = Interfaces(interfaces);
    let count = interfaces.0.len();
    for first in 0..count {
        for second in 0..count {
            interfaces.round(first, second);
        }
    }
}

struct Interfaces<'a>(Vec<Box<dyn Interface + 'a>>);

impl Interfaces<'_> {
    /// Interface `first` creates a key and `second` overwrites it. The interfaces that rename and delete it rotate
    /// across rounds.
    fn round(&self, first: usize, second: usize) {
        let count = self.0.len();
        let [writer, overwriter, renamer, deleter] =
            [first, second, first + second, first + 2 * second].map(|n| &*self.0[n % count]);
        let size = |n: usize| SIZES[(first + n) % SIZES.len()];
        let seed = (first * count + second) as u64 * 2;
        let key = format!("{DIR}/key-{first}-{second}");
        let moved = format!("{DIR}/moved-{first}-{second}");
        let [old, new] = [bytes(seed, size(second)), bytes(seed + 1, size(second + 1))];

        // Cache the negative entries and the listing.
        self.assert_all_see(&key, &moved, [None, None], "before creation");
        writer.write(&key, &old);
        let when = format!("written by {}", writer.name());
        self.assert_all_see(&key, &moved, [Some(&old), None], &when);
        overwriter.write(&key, &new);
        let when = format!("{when}, overwritten by {}", overwriter.name());
        self.assert_all_see(&key, &moved, [Some(&new), None], &when);
        renamer.rename(&key, &moved);
        let when = format!("{when}, renamed by {}", renamer.name());
        self.assert_all_see(&key, &moved, [None, Some(&new)], &when);
        deleter.delete(&moved);
        let when = format!("{when}, deleted by {}", deleter.name());
        self.assert_all_see(&key, &moved, [None, None], &when);
    }

    /// Reads and lists through every interface, which also warms their caches.
    fn assert_all_see(&self, key: &str, moved: &str, wanted: [Option<&[u8]>; 2], when: &str) {
        let names = [key, moved].into_iter().zip(wanted);
        let there = names.filter(|(_, data)| data.is_some());
        let listed: BTreeSet<String> = there
            .map(|(name, _)| name.rsplit('/').next().unwrap().to_owned())
            .collect();
        for interface in &self.0 {
            let name = interface.name();
            for (key, wanted) in [key, moved].into_iter().zip(wanted) {
                let found = interface.read(key);
                assert!(
                    found.as_deref() == wanted,
                    "{key} {when}: {name} shows {:?} bytes, not {:?}",
                    found.map(|data| data.len()),
                    wanted.map(<[u8]>::len)
                );
            }
            assert_eq!(interface.list(DIR), listed, "{key} {when}: {name}");
        }
    }
}
