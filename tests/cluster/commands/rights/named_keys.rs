//! The right to choose a named encryption key.

use super::listings::own_buckets;
use super::{ADMIN, OTHER, OWNER, Signed};

const KEY: &str =
    "x-amz-server-side-encryption: aws:kms|x-amz-server-side-encryption-aws-kms-key-id: team";

#[test]
fn only_the_users_of_a_key_choose_it_for_an_object_or_a_bucket() {
    let secure = own_buckets();
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    secure.ok(ADMIN, "admin encryption create team");
    secure.ok(ADMIN, "admin encryption grant team @nogroup");
    assert!(
        secure
            .ok(ADMIN, "admin encryption rotate")
            .contains("@nogroup")
    );
    assert!(!secure.may(OTHER, &format!("admin encryption grant team {OTHER}")));
    for (s3, status) in [(&other, 403), (&owner, 200)] {
        let user = &s3.id;
        assert_eq!(s3.signed(&format!("PUT /flat/{user}|text")).status, 200);
        let copy = format!("PUT /flat/copy|x-amz-copy-source: flat/{user}");
        for call in ["PUT /flat/new|text", "POST /tree/new?uploads", &copy] {
            assert_eq!(s3.signed(&format!("{call}|{KEY}")).status, status, "{call}");
        }
        secure.ok(user, &format!("sh bucket create s3v/{user}"));
        for line in [
            "create --bucketkey team s3v/safe",
            &format!("set-encryption-key -k team s3v/{user}"),
        ] {
            assert_eq!(
                secure.may(user, &format!("sh bucket {line}")),
                status == 200,
                "{line}"
            );
        }
    }
    secure.ok(ADMIN, "admin encryption revoke team @nogroup");
    for (path, status) in [("flat/later", 403), ("flat/new", 200), ("safe/later", 200)] {
        assert_eq!(
            owner.signed(&format!("PUT /{path}|{KEY}|text")).status,
            status,
            "{path}"
        );
    }
}
