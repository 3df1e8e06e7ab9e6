//! The long tests of [`crate::quotas`].

use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::old_rows;
use crate::quotas::{assert_counted, corrections, owner_corrections, purge_all, random_change};
use crate::support::Om;

#[test]
fn a_bucket_of_the_older_layout_is_recounted_while_it_changes() {
    for seed in 0..14 {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
        let mut om = Om::open(dir.path());
        let (root, _) = om.bucket();
        for step in 0..160 {
            if step == 150 {
                old_rows::drop_counters(&om, seed >= 10);
            }
            om.call(random_change(&om, root, &mut rng));
        }
        let mut owners = owner_corrections(&om, root);
        for correction in corrections(&om, root) {
            om.call(random_change(&om, root, &mut rng));
            let request = CorrectUsageRequest {
                root: Some(root),
                corrections: vec![correction],
                owners: std::mem::take(&mut owners),
                corrected: None,
            };
            assert_eq!(om.call(Body::CorrectUsage(request)).status(), Status::Ok);
        }
        purge_all(&mut om);
        assert_counted(&om, root);
        assert_eq!(owner_corrections(&om, root), []);
    }
}

#[test]
fn the_counters_of_all_directories_follow_random_changes() {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    for _ in 0..150 {
        for _ in 0..20 {
            om.call(random_change(&om, root, &mut rng));
        }
        // A hard link outside of a deleted tree gets the content back when the tree is purged.
        purge_all(&mut om);
        assert_counted(&om, root);
        assert_eq!(corrections(&om, root), []);
        assert_eq!(owner_corrections(&om, root), []);
    }
}
