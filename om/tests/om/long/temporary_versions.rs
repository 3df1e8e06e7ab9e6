//! The long tests of [`crate::temporary_versions`].

use ozone_proto::om::Status;

use crate::objects::put;
use crate::temporary_versions::{Mount, history_after};

#[test]
fn a_rename_drops_only_a_version_that_its_mount_has_just_created() {
    let after_save = |then: fn(&mut Mount)| {
        history_after(|it| {
            it.save(7);
            then(it);
        })
    };
    assert!(after_save(|_| {}).is_empty());
    assert_eq!(after_save(|it| it.save(8)), [0, 8, 7]);
    assert_eq!(after_save(|it| it.session = it.om.open_session()), [0, 7]);
    // Each command takes a second.
    assert_eq!(after_save(|it| (0..60).for_each(|_| it.om.purge())), [0, 7]);
    let hold = |it: &mut Mount| {
        it.om.edit(ozone_om::tables::KEY, |_, row| {
            row.lock.get_or_insert_default().legal_hold = Some(true);
        });
    };
    assert_eq!(after_save(hold), [0, 7]);
    let upload = |it: &mut Mount| assert_eq!(put(&mut it.om, "old"), Status::Ok);
    assert_eq!(history_after(upload), [0, 3]);
    let unfinalized = |it: &mut Mount| {
        it.om.layout = Some(17);
        it.save(7);
    };
    assert_eq!(history_after(unfinalized), [0, 7]);
}
