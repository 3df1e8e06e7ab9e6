//! Namespace operations. The scenarios of a test share a cluster and a JVM.

mod buckets;
mod changes;
mod keys;
mod listings;
mod rights;

use std::fs;
use std::path::PathBuf;

use ozone_tests::hadoop::FileSystem;
use ozone_tests::java::{Exception, Jvm, Object};
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::json;

struct Site {
    /// A client whose listings have pages of four entries.
    ofs: FileSystem,
    jvm: Jvm,
    cluster: Cluster,
}

impl Site {
    fn start(sets: &[&str]) -> Self {
        let jvm = Jvm::start();
        let cluster = Cluster::start(ClusterOptions {
            sets: sets.iter().map(ToString::to_string).collect(),
            ..ClusterOptions::default()
        });
        let ofs = jvm.connect(&cluster.ofs().with("ozone.fs.listing.page.size", "4"));
        Self { ofs, jvm, cluster }
    }

    fn mounted(&self, path: &str) -> PathBuf {
        self.cluster.mountpoint().join(&path[1..])
    }

    /// Creates files and their parents through the mount. Each contains its key.
    fn create(&self, bucket: &str, keys: &[impl AsRef<str>]) {
        for key in keys {
            let file = self.mounted(bucket).join(key.as_ref());
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, key.as_ref()).unwrap();
        }
    }

    fn content(&self, path: &str) -> String {
        fs::read_to_string(self.mounted(path)).unwrap()
    }

    fn object_store(&self) -> Object {
        self.ofs
            .object("getAdapter", json!([]))
            .object("getObjectStore", json!([]))
    }

    fn trash(&self, ofs: &FileSystem) -> Object {
        let endpoint = self.cluster.ofs();
        let settings = endpoint
            .clone()
            .with("fs.defaultFS", &endpoint.uri)
            .with("fs.trash.interval", "60")
            .with(
                "fs.trash.classname",
                "org.apache.hadoop.fs.ozone.OzoneTrashPolicy",
            );
        let args = json!([ofs.handle(), self.jvm.configuration(&settings).handle()]);
        ofs.jvm()
            .class("org.apache.hadoop.fs.Trash")
            .object("new", args)
    }
}

#[track_caller]
fn assert_throws<T: std::fmt::Debug>(outcome: Result<T, Exception>, text: &str) {
    let thrown = outcome.unwrap_err();
    assert!(thrown.trace.contains(text), "{thrown:?}");
}

#[test]
fn listings_and_changes_follow_hadoops_rules() {
    let site = Site::start(&[]);
    listings::a_loop_that_deletes_sees_every_entry(&site);
    listings::entries_that_hadoop_cannot_address_break_no_listing(&site);
    changes::mkdirs_creates_parents_and_stops_at_files(&site);
    changes::a_rename_replaces_nothing(&site);
    changes::a_tree_moves_and_is_deleted_with_one_command(&site);
    changes::times_reach_the_mount(&site);
    keys::the_java_api_writes_and_lists_keys_in_both_layouts(&site);
}

#[test]
#[ignore = "make conformance"]
fn buckets_have_links_quotas_snapshots_and_trash() {
    let mut site = Site::start(&[
        "ozone.om.snapshot.rename.allowed=true",
        "ozone.om.snapshot.diff.max.page.size=2",
    ]);
    buckets::volumes_and_buckets_are_directories(&site);
    buckets::only_plain_trees_are_served(&site);
    buckets::links_lead_to_their_source(&site);
    buckets::quotas_are_set_and_enforced(&site);
    buckets::snapshots_are_read_and_compared(&site);
    buckets::the_om_takes_checkpoints_of_the_trash(&mut site);
}
