//! The rules of the protocol. Each can be switched off, to show the fault that it prevents.

/// The rules, in the order of docs/internals/leases.md.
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
    /// The mount acknowledges after its kernel has dropped the names, by the epoch, which takes no lock.
    KernelEpoch,
    /// A file that another client has renamed is a new node for the kernel.
    NewNode,
    /// A lease starts when its renewal is sent, not when the reply arrives.
    CountFromSending,
    /// The mount's lease is shorter than the OM's by the largest difference of their clocks.
    Margin,
    /// A mount buffers names, content and locks only under a delegation. Otherwise each change goes to the OM.
    BufferOwned,
    /// A batch carries a fencing token, and is refused if another client was admitted since.
    Fencing,
    /// The OM manages file locks.
    SharedLocks,
    /// A request below the client's low-water mark is dropped.
    LowWaterMark,
    /// A mount accepts a delegation only if it has sent no other request since requesting the delegation.
    CleanGrant,
    /// A new leader admits no client before every session has registered or its lease has ended.
    Grace,
    /// A mount buffers a change only if it holds every directory that the change touches.
    HoldAll,
    /// A file with several names is covered only if the mount has made them, and held their directories ever since.
    OwnLinks,
    /// The OM grants a directory after other sessions have dropped their leases on it.
    RevokeBeforeGrant,
    /// That includes their leases on its files.
    RevokeChildren,
    /// The OM offers no directory in which another client's request is active.
    IdleGrant,
    /// Another client's request cancels an offer.
    CancelOffer,
    /// A mount discards a grant if a recall or a reset has arrived since its request.
    DropOldGrant,
    /// A mount requests no directory while it has changes of a lost delegation.
    AskWhenClean,
    /// The OM delegates a new directory before it applies the buffered mkdir.
    InheritMkdir,
    /// A request recalls each directory of its path.
    RecallPath,
    /// After a recall, a request resolves its directories again.
    ResolveAgain,
    /// A snapshot or a recursive change recalls all directories.
    RecallAll,
    /// A mount returns a directory after the last change that relies on it is applied.
    FlushBeforeReturn,
    /// The directories of a batch stay closed to other clients until it is applied, even if the lease ends.
    PinBatch,
    /// A batch outside its sender's delegations recalls and revokes like any other change.
    LateRecalls,
    /// A request that reads or changes the row of a delegated file recalls it. So does an offer of its directory.
    RecallFile,
    /// A lease carries no read delegation while another session has or requests the write delegation.
    NoReadsBesideWriter,
    /// The OM revokes other sessions' leases on a file before it decides on a write delegation.
    RevokeReaders,
    /// A mount reports its local opens before it acknowledges an invalidation of the file, or a reset.
    ReportOpens,
}

impl Rule {
    pub(crate) const LEASES: [Rule; 14] = [
        Rule::RevokeFirst,
        Rule::NoLeaseMeanwhile,
        Rule::DropOldAnswers,
        Rule::ForgetOwn,
        Rule::KernelEpoch,
        Rule::NewNode,
        Rule::CountFromSending,
        Rule::Margin,
        Rule::BufferOwned,
        Rule::Fencing,
        Rule::SharedLocks,
        Rule::LowWaterMark,
        Rule::CleanGrant,
        Rule::Grace,
    ];

    pub(crate) const DIRECTORIES: [Rule; 19] = [
        Rule::HoldAll,
        Rule::OwnLinks,
        Rule::RevokeBeforeGrant,
        Rule::RevokeChildren,
        Rule::IdleGrant,
        Rule::CancelOffer,
        Rule::DropOldGrant,
        Rule::AskWhenClean,
        Rule::InheritMkdir,
        Rule::RecallPath,
        Rule::ResolveAgain,
        Rule::RecallAll,
        Rule::FlushBeforeReturn,
        Rule::PinBatch,
        Rule::LateRecalls,
        Rule::RecallFile,
        Rule::NoReadsBesideWriter,
        Rule::RevokeReaders,
        Rule::ReportOpens,
    ];

    pub(crate) fn all() -> impl Iterator<Item = Rule> {
        Rule::LEASES.into_iter().chain(Rule::DIRECTORIES)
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

    /// A baseline: invalidation after apply, and no fencing.
    pub(crate) fn baseline() -> Rules {
        use Rule::*;
        let missing = [
            RevokeFirst,
            ForgetOwn,
            KernelEpoch,
            NewNode,
            Margin,
            BufferOwned,
            Fencing,
            SharedLocks,
            LowWaterMark,
        ];
        missing.into_iter().fold(Rules::ALL, Rules::without)
    }

    pub(crate) fn without(self, rule: Rule) -> Rules {
        Rules(self.0 & !(1 << rule as u64))
    }

    pub(crate) fn has(self, rule: Rule) -> bool {
        self.0 & 1 << rule as u64 != 0
    }
}
