//! The subjects of the batches in flight. Their queue entries stay until a batch is settled, so the worker must skip them.
//!
//! The worker claims the entries, and looks at the claims before it opens a view of the database. If batch A is settled between
//! the two steps, the worker merely skips A's blocks once more. In the other order, it could find them in the view and
//! unclaimed, and copy them twice. Even that would only waste work, because each redirection names its old source.

use std::collections::BTreeMap;
use std::sync::Arc;

use ozone_common::ids::BlockId;
use ozone_model::Redundancy;
use ozone_om_schema::FileId;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::Urgency;
use tokio::sync::watch;

/// The kinds of work. Each has one queue for each urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Files,
    Blocks,
    Conversion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The pass over a fragmented file.
    File(FileId),
    /// All extents in a block.
    Block(BlockId),
    /// The extents of one file in a block. Those of other files can move concurrently.
    PartOf(BlockId),
    /// The partial stripe of a bucket.
    PartialStripe(BucketId, Redundancy),
    /// A queue, which starts no further batch meanwhile.
    Queue(Kind, Urgency),
    /// Marks each batch that serves a request.
    Request,
}

/// The number of claims on each subject at one moment.
#[derive(Clone, Default)]
pub(super) struct Claimed(Arc<BTreeMap<Subject, usize>>);

impl Claimed {
    pub(super) fn has(&self, subject: Subject) -> bool {
        self.0.contains_key(&subject)
    }

    pub(super) fn has_any(&self, subjects: &[Subject]) -> bool {
        subjects.iter().any(|it| self.has(*it))
    }

    /// Whether any data is moving out of the block.
    pub(super) fn has_block(&self, block: BlockId) -> bool {
        self.has_any(&[Subject::Block(block), Subject::PartOf(block)])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[derive(Default)]
pub(super) struct Claims(watch::Sender<Claimed>);

/// Holds its subjects until it is dropped.
pub(super) struct Claim {
    all: watch::Sender<Claimed>,
    subjects: Vec<Subject>,
}

impl Claims {
    pub(super) fn current(&self) -> Claimed {
        self.0.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Claimed> {
        self.0.subscribe()
    }

    pub(super) async fn wait_until(&self, condition: impl FnMut(&Claimed) -> bool) {
        // The sender outlives the wait, so it cannot fail.
        let _ = self.subscribe().wait_for(condition).await;
    }

    pub(super) fn claim(&self, subjects: impl IntoIterator<Item = Subject>) -> Claim {
        let mut claim = Claim {
            all: self.0.clone(),
            subjects: Vec::new(),
        };
        claim.add(subjects);
        claim
    }
}

impl Claim {
    /// Adds the distinct `subjects` in one step, unless any is claimed. Returns whether it has added them.
    pub(super) fn try_add(&mut self, subjects: &[Subject]) -> bool {
        self.all.send_if_modified(|all| {
            let is_free = !all.has_any(subjects);
            if is_free {
                Arc::make_mut(&mut all.0).extend(subjects.iter().map(|it| (*it, 1_usize)));
                self.subjects.extend_from_slice(subjects);
            }
            is_free
        })
    }

    pub(super) fn add(&mut self, subjects: impl IntoIterator<Item = Subject>) {
        self.all.send_modify(|all| {
            let counts = Arc::make_mut(&mut all.0);
            for subject in subjects {
                *counts.entry(subject).or_default() += 1;
                self.subjects.push(subject);
            }
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.all.send_modify(|all| {
            let counts = Arc::make_mut(&mut all.0);
            for subject in &self.subjects {
                match counts.get_mut(subject) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(counts.remove(subject)),
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exclusive_claim_takes_all_subjects_or_none() {
        let claims = Claims::default();
        let both = [1, 2].map(|n| Subject::Block(BlockId::new(1, n)));
        let (first, mut second) = (claims.claim([both[1]]), claims.claim([]));
        assert!(!second.try_add(&both) && !claims.current().has(both[0]));
        drop(first);
        assert!(second.try_add(&both) && claims.current().has(both[0]));
        drop(second);
        assert!(claims.current().is_empty());
    }

    #[test]
    fn a_block_is_claimed_until_the_last_of_its_batches_ends() {
        let (claims, block) = (Claims::default(), BlockId::new(1, 2));
        let [first, second] = [(); 2].map(|()| claims.claim([Subject::PartOf(block)]));
        drop(first);
        let before = claims.current();
        drop(second);
        assert!(before.has_block(block) && !before.has(Subject::Block(block)));
        assert!(claims.current().is_empty());
    }
}
