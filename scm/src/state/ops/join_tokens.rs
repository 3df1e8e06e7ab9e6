//! Records join tokens, and counts their uses.

use ozone_security::join::token_name;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, Model, QueueError, View};
use crate::state::rows::{JoinTokenRecord, JoinTokenUse, JoinTokensRow, ROW_VERSION};

/// Maximum number of hosts that all unexpired tokens together admit.
const MAX_HOSTS: u64 = 10_000;
/// For this long after its first request, a host may repeat it and enrol its servers.
pub(crate) const JOIN_PERIOD_MS: u64 = 3_600_000;

fn refusal(digest: &[u8], state: impl ToString) -> Refusal {
    Refusal::bad_state("join token", token_name(digest), state)
}

fn store(tokens: Vec<JoinTokenRecord>) -> Change {
    Change::JoinTokens(JoinTokensRow {
        version: ROW_VERSION,
        tokens,
    })
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddJoinToken {
    #[prost(message, required, tag = "1")]
    pub(crate) token: JoinTokenRecord,
}

impl AddJoinToken {
    fn tokens_after(&self, model: &Model) -> Vec<JoinTokenRecord> {
        let mut row = model.join_tokens().clone();
        if row.find(&self.token.digest).is_none() {
            row.tokens.push(self.token.clone());
        }
        row.tokens
            .retain(|token| token.expires_ms > self.token.created_ms);
        row.tokens
    }
}

impl Op for AddJoinToken {
    fn name(&self) -> &'static str {
        "AddJoinToken"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let tokens = self.tokens_after(view.model);
        if tokens.iter().map(|it| u64::from(it.max_uses)).sum::<u64>() <= MAX_HOSTS {
            return Ok(());
        }
        let state = format!(
            "over the limit of {MAX_HOSTS} hosts for all tokens: ask for fewer uses, or let a token expire"
        );
        Err(refusal(&self.token.digest, state))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.push(store(self.tokens_after(view.model)));
        Ok(Outcome::Done)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct UseJoinToken {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) digest: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub(crate) by: JoinTokenUse,
}

impl UseJoinToken {
    /// Returns the token if the host may use it.
    pub(crate) fn check<'m>(&self, model: &'m Model) -> Result<&'m JoinTokenRecord, Refusal> {
        let refused = |state: &str| {
            refusal(
                &self.digest,
                format!("{state}: get a new one with `ozone host token`"),
            )
        };
        let token = model.join_tokens().find(&self.digest);
        let token = token.ok_or_else(|| refused("unknown or expired"))?;
        if token.expires_ms <= self.by.at_ms {
            return Err(refused("expired"));
        }
        // SCM may have forgotten its uses.
        if token.created_ms < model.epoch().started_ms {
            return Err(refused("from before the restore of SCM"));
        }
        match self.is_repeated(token, model) || token.uses.len() < token.max_uses as usize {
            true => Ok(token),
            false => Err(refused("used up")),
        }
    }

    /// An administrator's revocation ends the period for repeats, or a host could replace its revoked certificate.
    fn is_repeated(&self, token: &JoinTokenRecord, model: &Model) -> bool {
        let revoked_ms = model
            .trust()
            .revocations
            .iter()
            .filter(|it| !it.replaced)
            .map(|it| it.at_ms);
        let since_ms = revoked_ms.fold(self.by.at_ms.saturating_sub(JOIN_PERIOD_MS), u64::max);
        token
            .uses
            .iter()
            .any(|it| it.host == self.by.host && it.at_ms > since_ms)
    }
}

impl Op for UseJoinToken {
    fn name(&self) -> &'static str {
        "UseJoinToken"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        self.check(view.model).map(drop)
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let mut tokens = view.model.join_tokens().tokens.clone();
        if let Some(token) = tokens.iter_mut().find(|it| it.digest == self.digest)
            && !self.is_repeated(token, view.model)
        {
            token.uses.push(self.by.clone());
            out.push(store(tokens));
        }
        Ok(Outcome::Done)
    }
}
