//! The OM's record of one session: its grants, and the notices on their way to the mount.

use std::ops::Range;

use ozone_model::RangeSet;
use ozone_model::grants::{ALL_BYTES, Caps, Intent, NO_BYTES, conflicts};

use super::tree::{Data, FILE, Objects, P, Q};
use crate::rules::{Rule, Rules};

/// The objects, in the order of the grants.
pub(super) const OBJECTS: [Objects; 3] = [P, Q, FILE];
/// In the place of an object: the delegations of earlier leaders.
pub(super) const INHERITED: Objects = 8;
pub(super) const RECALLABLE: [Objects; 4] = [P, Q, FILE, INHERITED];

pub(super) fn index_of(object: Objects) -> usize {
    object.trailing_zeros() as usize
}

/// A set of objects, with some bytes of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Extent {
    pub(super) objects: Objects,
    pub(super) bytes: Range<u64>,
}

impl Extent {
    pub(super) fn without_bytes(objects: Objects) -> Self {
        Self {
            objects,
            bytes: NO_BYTES,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Grants {
    caps: [Caps; 3],
    bytes: RangeSet,
}

impl Grants {
    /// Returns the delegation of directories, or of bytes.
    pub(super) fn delegation(extent: &Extent) -> Self {
        let mut grants = Self::default();
        grants.delegate(extent);
        grants
    }

    fn delegate(&mut self, extent: &Extent) {
        self.add(extent.objects & !FILE, Caps::BUFFER_NAMES);
        if extent.objects & FILE != 0 {
            self.add(FILE, Caps::BUFFER_DATA);
            self.bytes.insert(extent.bytes.clone());
        }
    }

    pub(super) fn add(&mut self, objects: Objects, caps: Caps) {
        for object in OBJECTS.into_iter().filter(|object| objects & object != 0) {
            self.caps[index_of(object)] |= caps;
        }
    }

    pub(super) fn remove(&mut self, objects: Objects, caps: Caps) {
        for object in OBJECTS.into_iter().filter(|object| objects & object != 0) {
            self.caps[index_of(object)] -= caps;
        }
        if self.with(Caps::BUFFER_DATA) == 0 {
            self.bytes = RangeSet::default();
        }
    }

    /// Returns the objects that have one of `caps`.
    pub(super) fn with(&self, caps: Caps) -> Objects {
        let has = |object: &Objects| self.caps[index_of(*object)].intersects(caps);
        OBJECTS.into_iter().filter(has).sum()
    }

    /// Returns the objects of `extent` on which one of `caps` conflicts with the intent.
    pub(super) fn conflicting(
        &self,
        caps: Caps,
        extent: &Extent,
        intent: fn(Range<u64>) -> Intent,
    ) -> Objects {
        let wanted = intent(extent.bytes.clone());
        let is_conflict = |object: &Objects| {
            let held = self.caps[index_of(*object)];
            extent.objects & object != 0 && conflicts(held, &self.bytes, &wanted).intersects(caps)
        };
        OBJECTS.into_iter().filter(is_conflict).sum()
    }
}

/// The notices that a mount has not received yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Notices {
    pub(super) invalidate: Objects,
    /// The number of a recall, or 0, in the order of [`RECALLABLE`].
    pub(super) recalls: [u8; 4],
}

/// Whether the session's row lists the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Record {
    #[default]
    Absent,
    Listed,
    /// The command that removes it is proposed.
    Clearing,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Session {
    // Durable state.
    pub(super) record: Record,
    pub(super) is_evicted: bool,
    /// Never repeats, under any leader.
    last_number: u8,
    /// The id of the mount's calls. Only a release raises it, because no other order matters.
    pub(super) call: u8,
    // The leader's soft state.
    pub(super) grants: Grants,
    /// The call that has last got a delegation of the file.
    file_call: u8,
    /// The delegation that waits until other sessions have dropped their leases.
    pub(super) offer: Extent,
    /// The recalls that are not answered yet.
    recalls: [u8; 4],
    pub(super) notices: Notices,
    /// The reported writes to the recalled file.
    pub(super) stall: Option<Data>,
}

impl Session {
    pub(super) fn is_recalled(&self, object: Objects) -> bool {
        self.recalls[index_of(object)] != 0
    }

    pub(super) fn may_have_buffered(&self) -> bool {
        self.grants.with(Caps::BUFFER) != 0 || self.is_recalled(INHERITED)
    }

    pub(super) fn delegate(&mut self, extent: &Extent) {
        self.grants.delegate(extent);
        if extent.objects == FILE {
            self.file_call = self.call;
        }
    }

    /// Takes the last close of the file, which the mount has sent in `call`.
    pub(super) fn release(&mut self, call: u8, rules: Rules) {
        if self.file_call <= call || !rules.has(Rule::ReleaseCall) {
            self.grants.remove(FILE, Caps::BUFFER);
            (self.recalls[index_of(FILE)], self.stall) = (0, None);
        }
    }

    /// Returns the objects that were not recalled already.
    pub(super) fn recall(&mut self, objects: Objects) -> Objects {
        let is_new = |object: &Objects| objects & object != 0 && !self.is_recalled(*object);
        let new: Objects = RECALLABLE.into_iter().filter(is_new).sum();
        self.last_number += u8::from(new != 0);
        for object in RECALLABLE.into_iter().filter(|object| new & object != 0) {
            self.recalls[index_of(object)] = self.last_number;
            self.notices.recalls[index_of(object)] = self.last_number;
        }
        new
    }

    pub(super) fn revoke(&mut self, objects: Objects) {
        let changed = Extent::without_bytes(objects);
        self.notices.invalidate |= self
            .grants
            .conflicting(Caps::CACHE, &changed, Intent::Change);
    }

    /// Takes the answer to a recall. Returns whether the file has become a delegation again.
    pub(super) fn take_return(&mut self, answer: Return, rules: Rules) -> bool {
        let number = &mut self.recalls[index_of(answer.object)];
        if *number != answer.number && rules.has(Rule::RecallNumber) {
            return false;
        }
        *number = 0;
        self.stall.take_if(|_| answer.object == FILE);
        self.grants.remove(answer.object, Caps::BUFFER);
        if answer.has_unsent {
            self.delegate(&Extent {
                objects: FILE,
                bytes: ALL_BYTES,
            });
            if !rules.has(Rule::ReclaimCall) {
                self.file_call = 0;
            }
        }
        answer.has_unsent
    }

    /// Takes the report of unsent writes for the recall `number`.
    pub(super) fn take_report(&mut self, number: u8, writes: Data) {
        if self.recalls[index_of(FILE)] == number {
            self.stall = Some(writes);
            self.grants.remove(FILE, Caps::BUFFER_ATTRS);
        }
    }

    /// Drops the soft state.
    pub(super) fn reset(&mut self) {
        *self = Self {
            record: self.record,
            is_evicted: self.is_evicted,
            last_number: self.last_number,
            call: self.call,
            ..Self::default()
        };
    }
}

/// The answer to a recall, for one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Return {
    pub(super) object: Objects,
    pub(super) number: u8,
    /// With [`INHERITED`]: the file has buffered writes.
    pub(super) has_unsent: bool,
}
