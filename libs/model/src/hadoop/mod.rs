//! Hadoop's rules for paths. The client applies them for `ozone fs` and WebHDFS, and the OM for Java clients.
//!
//! A key is a path in a bucket, without slashes at its ends. The root has the empty key.

pub mod trash;

/// Hadoop's default: the bits that a new directory lacks, unless its parent has a default ACL.
pub const UMASK: u32 = 0o022;

/// Splits a key into the key of its directory and its name.
pub fn split(key: &str) -> (&str, &str) {
    key.rsplit_once('/').unwrap_or(("", key))
}

/// Reverses [`split`].
pub fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() {
        name.to_owned()
    } else {
        [directory, "/", name].concat()
    }
}

/// Returns the key that `from` gets in a rename to `to`. A target that is a directory receives the source.
pub fn rename_target(from: &str, to: &str, to_is_directory: bool) -> String {
    match to_is_directory {
        true => join(to, split(from).1),
        false => to.to_owned(),
    }
}

/// Returns the mode that a new directory in `parent` must have, regardless of the caller's wish.
pub fn forced_mode(parent: &str) -> Option<u32> {
    (parent == trash::TRASH).then_some(trash::PRIVATE_MODE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_receives_the_source_of_a_rename() {
        assert_eq!(rename_target("a/b", "c/d", false), "c/d");
        assert_eq!(rename_target("a/b", "c/d", true), "c/d/b");
        assert_eq!(rename_target("a/b", "", true), "b");
        assert_eq!(rename_target("a", "c", true), "c/a");
    }

    #[test]
    fn only_the_trash_of_a_user_has_a_forced_mode() {
        let parents = [".Trash", "", ".Trash/ann", "a/.Trash"];
        assert_eq!(parents.map(forced_mode), [Some(0o700), None, None, None]);
    }
}
