//! The part of the namespace to which the certificate of a mount is limited.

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
