//! Keeps a mount within the subtree that its certificate names.

use ozone_proto::om::Status;

use super::place::{Depth, Place};
use super::rights::Right;
use crate::error::OmError;

/// The refusal does not name the target, because a request by id would learn its path.
pub(crate) fn refusal(subtree: &str) -> OmError {
    let message = format!("the certificate of this host is limited to {subtree}");
    OmError::refused(Status::PermissionDenied, message)
}

/// Whether the path is below a bucket.
pub(super) fn is_directory(subtree: &str) -> bool {
    subtree.split('/').count() > 3
}

/// Whether a host that is limited to the path `subtree` may use `right` at `place`. It can pass through the directories
/// above, and cannot create, move or remove the top one.
pub(super) fn allows(subtree: &str, right: Right, place: &Place) -> bool {
    let (volume, bucket) = match &place.resolved {
        Some((volume, bucket)) => (volume.as_str(), bucket.as_str()),
        None => (place.volume.as_str(), place.bucket.as_str()),
    };
    let mut names = subtree.splitn(4, '/').skip(1);
    let is_top_level = place.depth != Depth::Key && place.key.is_empty();
    let may_pass = matches!(right, Right::Name | Right::Stat | Right::Enter)
        || (right == Right::Read && is_top_level);
    let keeps_name = !matches!(
        right,
        Right::Create | Right::Put | Right::Delete | Right::DeleteTree | Right::Move
    );
    if place.depth == Depth::Root {
        return may_pass;
    }
    if names.next() != Some(volume) {
        return false;
    }
    match (names.next(), place.depth) {
        (None, Depth::Volume) => return keeps_name,
        (None, _) => return true,
        (Some(_), Depth::Volume) => return may_pass,
        (Some(own), _) if own != bucket => return false,
        (Some(_), _) => {}
    }
    let Some(directory) = names.next() else {
        return !is_top_level || keeps_name;
    };
    if place.key.split('/').any(|name| name == "..") {
        return false;
    }
    match place.key.strip_prefix(directory) {
        // As the prefix of a listing, the bare name matches its siblings too.
        Some("") => keeps_name && right != Right::List,
        Some("/") => keeps_name,
        Some(rest) => rest.starts_with('/'),
        None => {
            let below = directory.strip_prefix(place.key.trim_end_matches('/'));
            let is_above = below.is_some_and(|rest| rest.starts_with('/'))
                && (place.target.is_none() || place.is_directory());
            may_pass && (is_top_level || is_above)
        }
    }
}
