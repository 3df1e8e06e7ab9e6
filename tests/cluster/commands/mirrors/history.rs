//! The earlier rounds that a bucket keeps.

use super::*;

#[test]
fn the_round_before_a_wrong_deletion_can_be_restored_until_it_expires() {
    let (cluster, source, target) = mirrored_on(Cluster::shared());
    let vol = cluster.volume();
    let (round, bucket) = (run_line(&vol), format!("{vol}/target"));
    let (first, before) = (snapshots(&target).remove(0), capture(&source));
    script(&source, "rm -r a gone one");
    let second = mirror(&cluster, &round)["snapshot"].clone();
    mirror(&cluster, &round);
    assert_equal(&source, &target, "after the deletion");
    assert_eq!(
        earlier(&cluster, &bucket),
        [&*first, second.as_str().unwrap()]
    );
    assert_eq!(snapshots(&source).len(), 1);

    let restore = format!("restore {bucket} {vol}/copy --round");
    assert_refused(&cluster, &format!("{restore} other"), "no such round");
    let copy = source.with_file_name("copy");
    interrupt(&cluster, &format!("{restore} {first}"), &copy.join("one"));
    let other = format!("{restore} {}", second.as_str().unwrap());
    assert_refused(&cluster, &other, "another round");
    assert_eq!(
        mirror(&cluster, &format!("{restore} {first}"))["snapshot"],
        *first
    );
    assert_same(&before, &capture(&copy), "after the restore");
    assert_eq!(earlier(&cluster, &bucket).len(), 2);

    // Each round but the newest has had a successor for over a millisecond.
    mirror(&cluster, &format!("{round} --keep-for 1ms"));
    assert_eq!(snapshots(&target).len(), 2);
    mirror(&cluster, &format!("{round} --keep-for 0s"));
    mirror(&cluster, &round);
    assert_eq!(snapshots(&target).len(), 1, "the target remembers the time");
}

#[test]
fn the_mirror_of_a_gdpr_bucket_keeps_no_earlier_round() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let target = cluster.bucket(&vol, "other").with_file_name("target");
    cluster.sh(&format!("bucket create --enforcegdpr {vol}/source"));
    for _ in 0..2 {
        mirror(&cluster, &run_line(&vol));
    }
    assert_eq!(snapshots(&target).len(), 1);
}
