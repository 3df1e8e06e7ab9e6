//! Records an administrator's decision to enter or leave safe mode, so that it applies to all SCMs.

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{ROW_VERSION, SafeModeRow};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SetSafeMode {
    #[prost(bool, tag = "1")]
    pub(crate) on: bool,
}

impl Op for SetSafeMode {
    fn name(&self) -> &'static str {
        "SetSafeMode"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.push(Change::SafeMode(SafeModeRow {
            version: ROW_VERSION,
            entered: self.on,
            exits: view.model.safe_mode().exits + u64::from(!self.on),
        }));
        Ok(Outcome::Done)
    }
}
