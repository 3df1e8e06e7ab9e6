//! Restores, clones and mirrors under kills, while the bucket is compacted and changes between copies and stripes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::ageing::{PAGE, overwrite, punch};
use ozone_tests::content::{bytes, number, rng, rounds, write_unsplit};
use ozone_tests::erasure::SCHEME;
use ozone_tests::tree::{Change, Tree, assert_same, capture};
use ozone_tests::wait::wait_for;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::kills::Side::{self, Source, Target};
use super::kills::Sites;

const TIMEOUT: Duration = Duration::from_secs(240);
/// More than a stripe.
const IMAGE_BYTES: usize = 4 << 20;
const KEPT_SNAPSHOTS: usize = 2;
const STORE: &str = "s3://backup/data";

struct Model {
    sites: Sites,
    rng: StdRng,
    /// The snapshots of the bucket `data`, except those of its mirrors.
    snapshots: BTreeMap<String, Tree>,
    /// The last clone, by its bucket.
    clone: Option<(String, Tree)>,
    /// The last complete round at the target.
    mirrored: Option<Tree>,
}

impl Model {
    fn new() -> Self {
        let mut rng = rng();
        let sites = Sites::start(StdRng::from_rng(&mut rng));
        sites.cluster(Source).bucket("vol", "data");
        // Mirrors go both ways, and neither may lead into a volume that admits more users.
        fs::create_dir(sites.cluster(Target).mountpoint().join("vol")).unwrap();
        Self {
            sites,
            rng,
            snapshots: BTreeMap::new(),
            clone: None,
            mirrored: None,
        }
    }

    fn tree(&self, side: Side, path: &str) -> Tree {
        capture(&self.sites.path(side, path))
    }

    fn expect(&self, side: Side, path: &str, tree: &Tree) {
        assert_same(tree, &self.tree(side, path), &format!("{side:?}: {path}"));
    }

    /// Replaces the large file with a fragmented one, and waits until compaction copies data.
    fn age(&mut self, is_striped: bool) {
        let (kind, replication, nodes) = match is_striped {
            true => ("EC", SCHEME, 5),
            false => ("RATIS", "THREE", 3),
        };
        let set = format!("sh bucket set-replication-config vol/data -t {kind} -r {replication}");
        self.sites.run(Source, &set);
        let source = self.sites.cluster(Source);
        let rewritten = || source.garbage_totals(["rewritten"]);
        let (before, mut content) = (rewritten(), bytes(self.rng.random(), IMAGE_BYTES));
        let [new, image] = ["data/new", "data/image"].map(|it| self.sites.path(Source, it));
        let file = write_unsplit(&new, &content).unwrap();
        overwrite(&file, &mut content, IMAGE_BYTES / 2, &mut self.rng);
        drop(file);
        fs::rename(new, image).unwrap();
        wait_for(TIMEOUT, || {
            let key = self
                .sites
                .query(Source, "sh key info vol/data/image")
                .unwrap();
            (rewritten() > before && key["replicationConfig"]["requiredNodes"] == nodes)
                .then_some(())
                .ok_or(format!("the file is not compacted as {replication}"))
        });
    }

    /// Changes a bucket, and returns its tree.
    fn change(&mut self, side: Side, bucket: &str) -> Tree {
        let (root, rng) = (self.sites.path(side, bucket), &mut self.rng);
        for _ in 0..number("MODEL_STEPS", 60) {
            let mut change = Change::random(rng);
            change.path = reachable(&root, &change.path);
            change.other = reachable(&root, &change.other);
            // Many random changes fail, because a name is missing or exists.
            let _ = change.apply(&root);
            if rng.random_ratio(1, 10) {
                let id = Some(rng.random_range(1000..1003));
                let _ = lchown(root.join(&change.path), id, id);
            }
        }
        let image = File::options()
            .write(true)
            .open(root.join("image"))
            .unwrap();
        overwrite(&image, &mut vec![1; IMAGE_BYTES], 16 * PAGE, rng);
        punch(&image, rng.random_range(0..IMAGE_BYTES), 50 * PAGE);
        nix::unistd::syncfs(image).unwrap();
        capture(&root)
    }

    /// Creates or removes more names than one command of a job handles.
    fn toggle_wide_directory(&self) {
        let dir = self.sites.path(Source, "data/wide");
        if dir.exists() {
            return fs::remove_dir_all(dir).unwrap();
        }
        fs::create_dir(&dir).unwrap();
        for n in 0..number("MODEL_FILES", 1100) {
            File::create(dir.join(n.to_string())).unwrap();
        }
    }

    fn take(&mut self, name: String) {
        let tree = self.change(Source, "data");
        self.sites
            .run(Source, &format!("sh snapshot create vol/data {name}"));
        self.snapshots.insert(name, tree);
    }

    fn any_snapshot(&mut self) -> String {
        self.snapshots.keys().choose(&mut self.rng).unwrap().clone()
    }

    fn delete_snapshot(&mut self, name: &str) {
        self.snapshots.remove(name);
        self.sites
            .run(Source, &format!("sh snapshot delete vol/data {name}"));
    }

    fn restore(&mut self) {
        let (before, snapshot) = (self.change(Source, "data"), self.any_snapshot());
        let dir = self.sites.path(Source, "data/.snapshot");
        let known = names(&dir);
        let line = format!("sh snapshot restore vol/data {snapshot}");
        self.sites.run_with_kills(&[Source], &line, |_| false);
        self.expect(Source, "data", &self.snapshots[&snapshot]);

        // An attempt after the end of the job takes a further undo snapshot. None may be half restored.
        let mut can_undo = false;
        for name in names(&dir).difference(&known) {
            let tree = capture(&dir.join(name));
            if tree == before {
                can_undo = true;
                self.snapshots.insert(name.clone(), tree);
            } else {
                assert_same(&self.snapshots[&snapshot], &tree, name);
                self.delete_snapshot(name);
            }
        }
        assert!(can_undo, "no snapshot has the tree from before the restore");
    }

    fn clone_to(&mut self, bucket: String) {
        let snapshot = self.any_snapshot();
        let line = format!("sh bucket clone vol/data {snapshot} vol/{bucket}");
        let info = format!("sh bucket info vol/{bucket}");
        self.sites.run_with_kills(&[Source], &line, |sites| {
            sites.query(Source, &info).is_some()
        });
        self.expect(Source, &bucket, &self.snapshots[&snapshot]);
        let tree = self.change(Source, &bucket);
        if let Some((old, tree)) = self.clone.replace((bucket, tree)) {
            self.expect(Source, &old, &tree);
            self.delete_bucket(Source, &old);
        }
    }

    fn mirror_to_cluster(&mut self) {
        let new = self.change(Source, "data");
        let line = format!("mirror run vol/data {}", self.sites.target_url("data"));
        self.sites
            .run_with_kills(&[Source, Target], &line, |sites| {
                let complete = last_complete_round(sites);
                if complete != self.mirrored {
                    assert_same(
                        &new,
                        &complete.unwrap(),
                        "the target's snapshot after a kill",
                    );
                }
                false
            });
        self.expect(Target, "data", &new);
        let complete = last_complete_round(&self.sites).unwrap();
        assert_same(&new, &complete, "the target's snapshot");
        self.mirrored = Some(new);
    }

    fn restore_from_cluster(&mut self) {
        let line = format!("mirror restore {} vol/back", self.sites.target_url("data"));
        self.sites
            .run_with_kills(&[Source, Target], &line, |sites| is_restored(sites, Source));
        self.expect(Source, "back", self.mirrored.as_ref().unwrap());
        let listed = self.sites.run(Target, "sh snapshot list vol/data");
        assert!(!listed.contains("mirror-restore"), "{listed}");
        self.delete_bucket(Source, "back");
    }

    fn fail_over_and_back(&mut self) {
        let target = self.sites.target_url("data");
        let line = format!("mirror failover {target}");
        self.sites.run_with_kills(&[Target], &line, |_| false);
        self.expect(Target, "data", self.mirrored.as_ref().unwrap());
        let tree = self.change(Target, "data");
        // A repeated failover keeps the changes.
        self.sites.run(Target, &line);
        let line = format!("mirror failback {target} vol/data");
        self.sites
            .run_with_kills(&[Source, Target], &line, |_| false);
        self.expect(Source, "data", &tree);
        self.mirrored = Some(tree);
    }

    fn mirror_to_store_and_restore(&mut self) {
        let tree = self.tree(Source, "data");
        let line = format!("mirror run vol/data {STORE}");
        self.sites.run_with_kills(&[Source], &line, |_| false);
        let line = format!("mirror restore {STORE} {}", self.sites.target_url("back"));
        self.sites
            .run_with_kills(&[Target], &line, |sites| is_restored(sites, Target));
        self.expect(Target, "back", &tree);
        self.delete_bucket(Target, "back");
    }

    /// Reads the snapshots and the clone from the datanodes.
    fn verify_cold(&self) {
        let mount = self.sites.cluster(Source).mount_again();
        let snapshots = self.snapshots.iter();
        let snapshots = snapshots.map(|(name, tree)| (format!("data/.snapshot/{name}"), tree));
        let clone = self.clone.iter().map(|(name, tree)| (name.clone(), tree));
        for (path, tree) in snapshots.chain(clone) {
            assert_same(tree, &capture(&mount.path().join("vol").join(&path)), &path);
        }
    }

    fn delete_bucket(&self, side: Side, bucket: &str) {
        let sh = |verb: &str, rest: &str| {
            let line = format!("sh snapshot {verb} vol/{bucket} {rest}");
            self.sites.run(side, line.trim_end())
        };
        for name in names(&self.sites.path(side, bucket).join(".snapshot")) {
            let info: Value = serde_json::from_str(&sh("info", &name)).unwrap();
            for hold in info["holds"].as_array().into_iter().flatten() {
                sh(
                    "release",
                    &format!("{name} --name {}", hold["name"].as_str().unwrap()),
                );
            }
            sh("delete", &name);
        }
        self.sites
            .run(side, &format!("sh bucket delete -r -y vol/{bucket}"));
    }

    /// The clone must outlive its origin, and no block may outlive the last bucket.
    fn delete_everything(mut self) {
        for side in [Source, Target] {
            self.sites.cluster(side).assert_fsck_passes("/");
        }
        self.sites.run(Target, "mirror failover vol/data");
        for side in [Source, Target] {
            self.delete_bucket(side, "data");
        }
        self.snapshots.clear();
        let source = self.sites.cluster(Source);
        wait_for(TIMEOUT, || {
            match source.garbage_totals(["pinned", "freed"]) {
                [0, 0] => Ok(()),
                left => Err(format!("pinned and freed: {left:?}")),
            }
        });
        self.verify_cold();
        self.delete_bucket(Source, &self.clone.as_ref().unwrap().0);
        for side in [Source, Target] {
            self.sites.cluster(side).await_stored_at_most(0);
        }
    }
}

/// Shortens a path until its parent is a directory.
fn reachable(root: &Path, path: &Path) -> PathBuf {
    let has_parent = |path: &&Path| root.join(path).parent().unwrap().is_dir();
    path.ancestors().find(has_parent).unwrap().to_owned()
}

fn names(dir: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(dir).unwrap();
    entries
        .map(|it| it.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Whether `ozone mirror restore` has filled and opened the bucket `back`.
fn is_restored(sites: &Sites, side: Side) -> bool {
    sites.query(side, "sh key info vol/back/image").is_some()
        && sites.query(side, "mirror status vol/back").is_none()
}

fn last_complete_round(sites: &Sites) -> Option<Tree> {
    let status = sites.query(Target, "mirror status vol/data")?;
    let path = format!("data/.snapshot/{}", status["snapshot"].as_str()?);
    Some(capture(&sites.path(Target, &path)))
}

#[test]
fn restores_clones_and_mirrors_equal_a_model_through_compaction_stripes_and_kills() {
    let mut model = Model::new();
    for round in rounds(2) {
        println!("round {round}");
        model.age(round.is_multiple_of(2));
        model.toggle_wide_directory();
        model.take(format!("round{round}"));
        model.mirror_to_cluster();
        model.clone_to(format!("clone{round}"));
        model.toggle_wide_directory();
        model.restore();
        model.mirror_to_cluster();
        model.restore_from_cluster();
        model.fail_over_and_back();
        model.mirror_to_store_and_restore();
        while model.snapshots.len() > KEPT_SNAPSHOTS {
            let name = model.any_snapshot();
            model.delete_snapshot(&name);
        }
        model.verify_cold();
    }
    model.delete_everything();
}
