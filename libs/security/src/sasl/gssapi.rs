//! The mechanism GSSAPI (RFC 4752): the negotiation of a security layer after a Kerberos ticket is accepted.

use super::{MAX_BUFFER, Qop, SaslError, SecurityLayer, max_plaintext};
use crate::kerberos::Accepted;

/// Returns the challenge that lists the `offered` levels.
pub fn offer(ticket: &mut Accepted, offered: &[Qop]) -> Result<Vec<u8>, SaslError> {
    let mut message = MAX_BUFFER.to_be_bytes();
    message[0] = offered.iter().fold(0, |bits, qop| bits | *qop as u8);
    Ok(ticket.seal(false, &message)?)
}

/// Checks the response to [`offer`]. Returns no layer for [`Qop::Authentication`].
pub fn finish(
    mut ticket: Accepted,
    offered: &[Qop],
    response: &[u8],
) -> Result<Option<Box<dyn SecurityLayer>>, SaslError> {
    let choice = ticket.open(response)?;
    let Some((&[bit, high, middle, low], identity)) = choice.split_first_chunk::<4>() else {
        return Err(SaslError::Invalid("security layer"));
    };
    if !identity.is_empty() && identity != ticket.principal.as_bytes() {
        return Err(SaslError::Invalid("authorization identity"));
    }
    let qop = *offered
        .iter()
        .find(|qop| **qop as u8 == bit)
        .ok_or(SaslError::Protection)?;
    if qop == Qop::Authentication {
        return Ok(None);
    }
    let max_plaintext = max_plaintext(u32::from_be_bytes([0, high, middle, low]))?;
    Ok(Some(Box::new(Layer {
        ticket,
        qop,
        max_plaintext,
    })))
}

struct Layer {
    ticket: Accepted,
    qop: Qop,
    max_plaintext: usize,
}

impl SecurityLayer for Layer {
    fn seal(&mut self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        Ok(self.ticket.seal(self.qop == Qop::Privacy, message)?)
    }

    fn open(&mut self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        Ok(self.ticket.open(message)?)
    }

    fn max_plaintext(&self) -> usize {
        self.max_plaintext
    }
}
