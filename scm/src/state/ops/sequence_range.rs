//! Reserves a range of a counter exclusively for the proposer.

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{ROW_VERSION, SequenceRow};

/// Returns the first of `count` consecutive values.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SequenceRange {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(uint64, tag = "2")]
    pub(crate) count: u64,
}

impl Op for SequenceRange {
    fn name(&self) -> &'static str {
        "SequenceRange"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        if self.count == 0 || self.name.is_empty() {
            return Err(Refusal::Malformed("a range needs a name and a length"));
        }
        // Ids are signed integers in the protocol.
        let last = view.model.last_of(&self.name).checked_add(self.count);
        match last {
            Some(last) if i64::try_from(last).is_ok() => Ok(()),
            _ => Err(Refusal::bad_state("sequence", &self.name, "exhausted")),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let last = view.model.last_of(&self.name);
        let row = SequenceRow {
            version: ROW_VERSION,
            last: last + self.count,
        };
        out.push(Change::Sequence(self.name.clone(), row));
        Ok(Outcome::First(last + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Fixture;
    use super::*;

    #[test]
    fn ranges_are_consecutive() {
        let mut fixture = Fixture::default();
        let range = |count| SequenceRange {
            name: "localId".to_owned(),
            count,
        };
        assert_eq!(fixture.run(&range(100)), Ok(Outcome::First(1)));
        assert_eq!(fixture.run(&range(5)), Ok(Outcome::First(101)));
        assert_eq!(fixture.run(&range(5)), Ok(Outcome::First(106)));
        assert!(matches!(fixture.run(&range(0)), Err(Refusal::Malformed(_))));
        let rest = i64::MAX as u64;
        assert!(matches!(
            fixture.run(&range(rest)),
            Err(Refusal::BadState { .. })
        ));
    }
}
