//! Refuses an import that would drop a protection of its source.

use http::HeaderMap;

use super::objects::Objects;
use crate::error::Result;
use crate::protection::Protection;

/// The subresource of each setting, and a text that its document has if it protects the bucket.
const SETTINGS: [(Protection, &str, &str); 6] = [
    (Protection::Policy, "policy", "\"Effect\""),
    (Protection::PublicAccessBlock, "publicAccessBlock", ">true<"),
    (Protection::Ownership, "ownershipControls", ">BucketOwner"),
    (Protection::Encryption, "encryption", "<SSEAlgorithm>"),
    // A bucket whose versioning is suspended keeps its versions.
    (Protection::Versions, "versioning", "<Status>"),
    (Protection::Locks, "object-lock", "<ObjectLockEnabled>"),
];

/// The headers that show a protection of an object, each with its value for none.
const HEADERS: [(Protection, &str, &str); 4] = [
    (Protection::Encryption, "x-amz-server-side-encryption", ""),
    (Protection::Versions, "x-amz-version-id", "null"),
    (Protection::Locks, "x-amz-object-lock-mode", ""),
    (Protection::Locks, "x-amz-object-lock-legal-hold", "OFF"),
];

/// An unreadable setting counts too: a store also hides the locks of objects from a user without the right to read them.
pub(super) async fn check_bucket(objects: &Objects, waived: &[Protection]) -> Result<()> {
    let (mut lost, mut unreadable) = (Vec::new(), Vec::new());
    for (protection, name, sign) in SETTINGS {
        if waived.contains(&protection) {
            continue;
        }
        match objects.setting(name).await? {
            // Some stores answer an unknown subresource with a listing.
            Some(text) if !text.contains(sign) || text.contains("<ListBucketResult") => continue,
            Some(_) => {}
            None => unreadable.push(protection),
        }
        lost.push(protection);
    }
    let finding = match unreadable.is_empty() {
        true => "has protections".to_owned(),
        false => format!(
            "does not show this user its settings of {}, and may have protections",
            names(&unreadable)
        ),
    };
    refuse_any(objects, &finding, &lost)
}

pub(super) fn check_object(
    objects: &Objects,
    key: &str,
    headers: &HeaderMap,
    waived: &[Protection],
) -> Result<()> {
    let mut lost = Vec::new();
    for (protection, name, none) in HEADERS {
        if headers.get(name).is_some_and(|it| it != none) && !waived.contains(&protection) {
            lost.push(protection);
        }
    }
    lost.dedup();
    refuse_any(objects, &format!("has protections on {key:?}"), &lost)
}

fn refuse_any(objects: &Objects, finding: &str, lost: &[Protection]) -> Result<()> {
    if lost.is_empty() {
        return Ok(());
    }
    let alternative = match lost.contains(&Protection::Encryption) {
        true => ". To keep the objects encrypted, import them into an empty encrypted bucket",
        false => "",
    };
    Err(objects.store.refusal(format!(
        "{finding} that an import cannot carry: to copy the current objects without them, add --waive {}{alternative}",
        names(lost)
    )))
}

fn names(protections: &[Protection]) -> String {
    Vec::from_iter(protections.iter().map(ToString::to_string)).join(",")
}
