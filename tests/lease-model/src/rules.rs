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
}

impl Rule {
    pub(crate) const ALL: [Rule; 14] = [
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
        Rule::ALL.into_iter().find(|rule| rule.name() == name)
    }
}

/// The set of enabled rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules(u16);

impl Rules {
    pub(crate) const ALL: Rules = Rules((1 << Rule::ALL.len()) - 1);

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
        Rules(self.0 & !(1 << rule as u16))
    }

    pub(crate) fn has(self, rule: Rule) -> bool {
        self.0 & 1 << rule as u16 != 0
    }
}
