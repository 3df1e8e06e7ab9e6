//! The rules of the protocol. Each can be switched off, to show the fault that it prevents.

/// The rules of the protocol that docs/design/caching.md describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The leader applies a change only after all other holders have acknowledged its invalidation.
    RevokeFirst,
    /// A reply carries no lease while a change to the same object is in progress.
    NoLeaseMeanwhile,
    /// A mount does not cache a reply if it has received an invalidation since the request.
    DropOldAnswers,
    /// A mount invalidates the names of its own change before it sends the change.
    ForgetOwn,
    /// If the kernel cannot drop a name because the directory is locked, new calls wait until it has.
    Fence,
    /// A file that another client has renamed is a new node for the kernel.
    NewNode,
    /// A lease starts when its renewal is sent, not when the reply arrives.
    CountFromSending,
    /// The mount's lease is shorter than the OM's by the largest difference of their clocks.
    Margin,
    /// A request below the client's low-water mark is dropped.
    LowWaterMark,
    /// A new leader applies no change before every session has invalidated its cache, or a lease has passed.
    Grace,
    /// A return ends no lease that the mount has got after giving it up.
    ReturnNumber,
    /// A mount returns a lease after the name has expired in its kernel.
    ExpireBeforeReturn,
    /// A session whose lease has ended gets the next one after it has acknowledged the notices that it missed.
    CatchUp,
    /// A mount buffers a change only if it holds every directory that the change touches.
    HoldAll,
    /// Directories cover a file with several names only if the mount has made those, and held the directories ever since.
    OwnLinks,
    /// The OM delegates the row of a file with several names only if no other session has a lease on it.
    UnsharedLinks,
    /// The holder of a directory buffers a change of one of its files only with a lease on that file.
    LeaseToChange,
    /// A mount buffers an append only if it holds all bytes from the end of the file on.
    AppendToEnd,
    /// The OM grants a delegation after other sessions have dropped their leases on the object, and their pages.
    RevokeBeforeGrant,
    /// For a directory, that includes their leases on its files.
    RevokeChildren,
    /// A reply carries no lease on an object that is delegated or offered to another session.
    NoLeaseBesideBuffer,
    /// The OM offers no delegation that conflicts with an active request of another client.
    IdleGrant,
    /// A conflicting request of another client cancels an offer.
    CancelOffer,
    /// A mount discards a grant if a recall has arrived since its request.
    DropOldGrant,
    /// The OM delegates a new directory or file before it applies the buffered change that creates it.
    InheritNew,
    /// A request recalls each directory of its path.
    RecallPath,
    /// A request recalls the conflicting delegations of its files.
    RecallFile,
    /// A read that finds the end of the file recalls all bytes from there on.
    ReadToEnd,
    /// After a recall, a request finds its footprint again.
    ResolveAgain,
    /// A snapshot or a recursive change recalls all directories.
    RecallAll,
    /// A read ignores a delegation of a file that began after it, but only while the row is unchanged since.
    IgnoreUnchanged,
    /// A read that has had to recall a file is active in it, so the writer gets it back only after the read.
    ReadFirst,
    /// A delegation that covers earlier writes counts as older than every read.
    InheritedAreOld,
    /// A mount returns an object after the last change that relies on it is applied.
    FlushBeforeReturn,
    /// A write-back request recalls nothing, and waits for no delegation.
    WriteBackPasses,
    /// Its reply carries no lease on a file whose directory another session may hold.
    NoLeaseOnCommit,
    /// A return ends a delegation only if it has the number of its recall.
    RecallNumber,
    /// A release ends no delegation that a later call of the session has got.
    ReleaseCall,
    /// Delegations outlast the lease.
    KeepDelegations,
    /// The leader evicts a session after its lease has ended.
    EvictAfterLease,
    /// An eviction is in the log before the rival proceeds.
    EvictInLog,
    /// Apply refuses the commands of an evicted session.
    RefuseEvicted,
    /// An evicted mount drops all its unsent changes.
    DropUnsent,
    /// The session's row lists a bucket before the session gets a delegation there.
    RecordFirst,
    /// The leader removes the bucket only while the session has no delegation there, and grants none meanwhile.
    ClearWhenIdle,
    /// A new leader admits no other client to a listed bucket until the mount has sent its queue.
    InheritedRecall,
    /// The mount then names its files with unsent writes, which become delegations again.
    NameUnsent,
    /// Those count as got by the call that names them.
    ReclaimCall,
    /// A mount reports the unsent writes of a recalled file after its other changes are applied.
    ReportLast,
    /// The report serves reads of the size only until the row changes.
    ReportSameRow,
}

impl Rule {
    pub(crate) const LEASES: [Rule; 13] = [
        Rule::RevokeFirst,
        Rule::NoLeaseMeanwhile,
        Rule::DropOldAnswers,
        Rule::ForgetOwn,
        Rule::Fence,
        Rule::NewNode,
        Rule::CountFromSending,
        Rule::Margin,
        Rule::LowWaterMark,
        Rule::Grace,
        Rule::ReturnNumber,
        Rule::ExpireBeforeReturn,
        Rule::CatchUp,
    ];

    pub(crate) const DELEGATIONS: [Rule; 37] = [
        Rule::HoldAll,
        Rule::OwnLinks,
        Rule::UnsharedLinks,
        Rule::LeaseToChange,
        Rule::AppendToEnd,
        Rule::RevokeBeforeGrant,
        Rule::RevokeChildren,
        Rule::NoLeaseBesideBuffer,
        Rule::IdleGrant,
        Rule::CancelOffer,
        Rule::DropOldGrant,
        Rule::InheritNew,
        Rule::RecallPath,
        Rule::RecallFile,
        Rule::ReadToEnd,
        Rule::ResolveAgain,
        Rule::RecallAll,
        Rule::IgnoreUnchanged,
        Rule::ReadFirst,
        Rule::InheritedAreOld,
        Rule::FlushBeforeReturn,
        Rule::WriteBackPasses,
        Rule::NoLeaseOnCommit,
        Rule::RecallNumber,
        Rule::ReleaseCall,
        Rule::KeepDelegations,
        Rule::EvictAfterLease,
        Rule::EvictInLog,
        Rule::RefuseEvicted,
        Rule::DropUnsent,
        Rule::RecordFirst,
        Rule::ClearWhenIdle,
        Rule::InheritedRecall,
        Rule::NameUnsent,
        Rule::ReclaimCall,
        Rule::ReportLast,
        Rule::ReportSameRow,
    ];

    pub(crate) fn all() -> impl Iterator<Item = Rule> {
        Rule::LEASES.into_iter().chain(Rule::DELEGATIONS)
    }

    /// Returns the command-line name, such as `revoke-first`.
    pub(crate) fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }

    pub(crate) fn named(name: &str) -> Option<Rule> {
        Rule::all().find(|rule| rule.name() == name)
    }
}

/// The set of enabled rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules(u64);

impl Rules {
    pub(crate) const ALL: Rules = Rules(u64::MAX);

    pub(crate) fn without(self, rule: Rule) -> Rules {
        Rules(self.0 & !(1 << rule as u64))
    }

    pub(crate) fn has(self, rule: Rule) -> bool {
        self.0 & 1 << rule as u64 != 0
    }
}
