//! The limits in the certificate of a mount.

use std::fmt;
use std::str::FromStr;

/// Maximum length of a path in bytes.
const MAX_LEN: usize = 1024;

/// The normalized path of a volume, a bucket or a directory. The default is the whole namespace, `/`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subtree(Vec<String>);

/// A text is not the path of a subtree.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid subtree: expected /VOLUME[/BUCKET[/DIRECTORY]] of at most {MAX_LEN} bytes, without `.`, `..` and `.snapshot`"
)]
pub struct InvalidSubtree;

impl FromStr for Subtree {
    type Err = InvalidSubtree;

    fn from_str(path: &str) -> Result<Self, InvalidSubtree> {
        let names = path.split('/').filter(|name| !name.is_empty());
        // The replacement character would match all names that are not UTF-8.
        let is_odd = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
        if !(1..=MAX_LEN).contains(&path.len())
            || path.contains(is_odd)
            || names
                .clone()
                .any(|name| matches!(name, "." | ".." | ".snapshot"))
        {
            return Err(InvalidSubtree);
        }
        Ok(Self(names.map(str::to_owned).collect()))
    }
}

impl fmt::Display for Subtree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.0.join("/"))
    }
}

/// The limits of a mount host. Their text is the id in its certificate: the subtree, after a prefix for each further limit. No
/// volume can have such a name, so an OM that does not know a limit refuses everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MountLimits {
    /// The only part of the namespace that the host may use.
    pub subtree: Subtree,
    /// The host changes nothing.
    pub read_only: bool,
    /// The host acts for no administrator.
    pub squash_root: bool,
}

const READ_ONLY: &str = "/+read-only";
const SQUASH_ROOT: &str = "/+squash-root";

impl MountLimits {
    /// Returns the path of the subtree, unless that is the whole namespace.
    pub fn path(&self) -> Option<String> {
        (!self.subtree.0.is_empty()).then(|| self.subtree.to_string())
    }
}

impl FromStr for MountLimits {
    type Err = InvalidSubtree;

    fn from_str(mut text: &str) -> Result<Self, InvalidSubtree> {
        let [read_only, squash_root] = [READ_ONLY, SQUASH_ROOT].map(|prefix| {
            let rest = text.strip_prefix(prefix);
            text = rest.unwrap_or(text);
            rest.is_some()
        });
        let subtree = match text {
            "" if read_only || squash_root => Subtree::default(),
            path => path.parse()?,
        };
        Ok(Self {
            subtree,
            read_only,
            squash_root,
        })
    }
}

impl fmt::Display for MountLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let read_only = if self.read_only { READ_ONLY } else { "" };
        let squash_root = if self.squash_root { SQUASH_ROOT } else { "" };
        write!(f, "{read_only}{squash_root}{}", self.subtree)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_one_spelling_and_an_empty_one_is_not_everything() {
        assert_eq!("v//b/".parse::<Subtree>().unwrap().to_string(), "/v/b");
        assert_eq!("/".parse::<Subtree>().unwrap(), Subtree::default());
        for path in ["", "/v/../w", "/v/b/.snapshot/s", "/v/b/\u{fffd}"] {
            path.parse::<Subtree>().unwrap_err();
        }
    }
}
