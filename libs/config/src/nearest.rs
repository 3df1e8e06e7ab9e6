//! Suggests a known key for a mistyped one.

use super::ignored::IGNORED;
use super::keys::KEYS;

/// Returns the known key with the smallest edit distance to `name`, if it is close enough to be a typo.
pub(super) fn nearest(name: &str) -> Option<&'static str> {
    let own = KEYS.iter().flat_map(|s| s.aliases.iter().chain([&s.name]));
    own.chain(IGNORED)
        .map(|known| (strsim::levenshtein(name, known), *known))
        .min()
        .filter(|(edits, _)| *edits <= name.len().div_ceil(4))
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_keys_are_suggested() {
        assert_eq!(nearest("ozone.om.adress"), Some("ozone.om.address"));
        assert_eq!(nearest("ozone.metadata.dirrs"), Some("ozone.metadata.dirs"));
        assert_eq!(nearest("completely.different"), None);
    }
}
