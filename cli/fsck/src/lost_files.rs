//! The unreadable files of a check, which the OM remembers for the doctor.

use ozone_proto::fsck::{Block, LostFile, MAX_LOST_FILES, MAX_LOST_PATH, RecordLostFilesRequest};

use crate::verdict::Verdict;

pub(crate) struct LostFiles {
    deep: bool,
    /// One more than the OM names, so that it notices the rest.
    pub(crate) found: Vec<LostFile>,
    /// Whether silent datanodes have hidden the state of some extent.
    pub(crate) has_outage: bool,
}

impl LostFiles {
    pub(crate) fn new(deep: bool) -> Self {
        Self {
            deep,
            found: Vec::new(),
            has_outage: false,
        }
    }

    /// Adds an unreadable extent. The doctor sees an outage by itself, and also its end.
    pub(crate) fn add(&mut self, path: &str, block: Option<Block>, verdict: &Verdict) {
        self.has_outage |= verdict.is_outage;
        if verdict.is_outage || self.found.len() > MAX_LOST_FILES {
            return;
        }
        let file = LostFile {
            path: path.chars().take(MAX_LOST_PATH).collect(),
            block,
            deep: self.deep,
        };
        if !self.found.contains(&file) {
            self.found.push(file);
        }
    }

    /// Returns the change of the OM's list, which had `known` before the check. `covered` is the path of a complete check.
    pub(crate) fn update(
        &self,
        mut known: Vec<LostFile>,
        covered: Option<&str>,
    ) -> Option<RecordLostFilesRequest> {
        let covered = covered
            .filter(|_| !self.has_outage)
            .map(|it| it.trim_matches('/'));
        // The check of a directory proves nothing: the file may have been moved out of it.
        known.retain(|it| {
            (self.deep || !it.deep)
                && covered.is_some_and(|path| path.is_empty() || path == it.path.trim_matches('/'))
        });
        (known != self.found).then(|| RecordLostFilesRequest {
            checked: known,
            found: self.found.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_check_that_would_find_a_loss_again_clears_it() {
        let mut first = LostFiles::new(true);
        first.add("/v/b/file", None, &Verdict::default());
        let known = first.update(Vec::new(), None).unwrap().found;
        for (deep, covered, clears) in [
            (true, Some("/"), true),
            (true, Some("v/b/file"), true),
            (true, Some("/v/b"), false),
            (true, None, false),
            (false, Some("/"), false),
        ] {
            let update = LostFiles::new(deep).update(known.clone(), covered);
            assert_eq!(update.is_some(), clears, "{deep} {covered:?}");
        }
        let mut blind = LostFiles::new(true);
        let outage = Verdict {
            is_outage: true,
            ..Verdict::default()
        };
        blind.add("/v/b/other", None, &outage);
        assert_eq!(blind.update(known, Some("/")), None);
    }
}
