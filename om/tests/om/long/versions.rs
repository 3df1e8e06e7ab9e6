//! The long tests of [`crate::versions`].

use ozone_om::tables;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;
use rand::RngExt;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::object_store::object_store;
use crate::objects::delete;
use crate::support::{Om, rename};
use crate::versions::{KEYS, Model, check, list, put_bytes, remove, set_versioning};

#[test]
fn random_changes_follow_the_rules_of_s3_and_leave_no_rows_behind() {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    let (mut model, mut enabled) = (Model::new(), true);
    for key in KEYS {
        put_bytes(&mut om, key, 1);
        model.insert(key.into(), vec![(1, true)]);
    }
    set_versioning(&mut om, enabled);
    for size in 2..600 {
        model.retain(|_, entries| !entries.is_empty());
        let listed = check(&mut om, &root, &model, rng.random_range(1..8));
        let [key, other] = [(); 2].map(|()| KEYS[rng.random_range(0..KEYS.len())]);
        let current = model.get(key).map_or(0, |entries| entries[0].0);
        let mut add = |key: &str, size| {
            let entries = model.entry(key.into()).or_default();
            entries.retain(|(_, is_null)| enabled || !is_null);
            entries.insert(0, (size, !enabled));
        };
        match rng.random_range(0..12) {
            0..3 => {
                put_bytes(&mut om, key, size);
                add(key, size);
            }
            3 | 4 => {
                assert_eq!(delete(&mut om, key), Status::Ok);
                add(key, 0);
            }
            5 if current > 0 && key != other => {
                assert_eq!(
                    om.call(Body::Rename(rename(root, key, root, other)))
                        .status(),
                    Status::Ok
                );
                add(other, current);
                add(key, 0);
            }
            6 => {
                enabled = !enabled;
                set_versioning(&mut om, enabled);
            }
            _ => {
                let at = rng.random_range(0..3);
                if let Some(entry) = listed.iter().filter(|it| it.key() == key).nth(at) {
                    remove(&mut om, entry);
                    model.get_mut(key).unwrap().remove(at);
                }
            }
        }
    }
    // Each page continues from an entry that is gone.
    let removed = list(&mut om, 1, "", remove).objects.len();
    assert_eq!(removed, model.values().flatten().count());
    check(&mut om, &root, &Model::new(), 1);
    om.purge();
    assert_eq!(
        [
            om.rows(tables::INODE),
            om.rows(tables::VERSION),
            om.rows(tables::INLINE)
        ],
        [0; 3]
    );
}
