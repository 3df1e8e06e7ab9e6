//! Integrity and privacy after DIGEST-MD5 (RFC 2831, sections 2.3 and 2.4).
//!
//! A wrapped message has the content, a MAC, a type and a sequence number. Privacy encrypts the first two.

use hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};
use rc4::{Rc4, StreamCipher};

use crate::sasl::{Qop, SaslError, SecurityLayer};

const MAC_BYTES: usize = 10;
const MESSAGE_TYPE: [u8; 2] = [0, 1];

pub(super) struct Layer {
    incoming: Direction,
    outgoing: Direction,
    max_plaintext: usize,
}

impl Layer {
    pub(super) fn new(
        session_key: &[u8],
        qop: Qop,
        max_plaintext: usize,
    ) -> Result<Self, SaslError> {
        Ok(Self {
            incoming: Direction::new(session_key, qop, "client-to-server")?,
            outgoing: Direction::new(session_key, qop, "server-to-client")?,
            max_plaintext,
        })
    }
}

impl SecurityLayer for Layer {
    fn seal(&mut self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        let sequence = self.outgoing.next_sequence()?;
        let mac = self.outgoing.mac(sequence, message).finalize().into_bytes();
        let mut sealed = [message, &mac[..MAC_BYTES]].concat();
        self.outgoing.apply_cipher(&mut sealed);
        sealed.extend(MESSAGE_TYPE);
        sealed.extend(sequence);
        Ok(sealed)
    }

    fn open(&mut self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        let sequence = self.incoming.next_sequence()?;
        let sealed = message
            .strip_suffix(&sequence)
            .and_then(|rest| rest.strip_suffix(&MESSAGE_TYPE));
        let mut content = sealed
            .ok_or(SaslError::Invalid("sequence number"))?
            .to_vec();
        self.incoming.apply_cipher(&mut content);
        let length = content
            .len()
            .checked_sub(MAC_BYTES)
            .ok_or(SaslError::Invalid("length"))?;
        let mac = content.split_off(length);
        let verified = self
            .incoming
            .mac(sequence, &content)
            .verify_truncated_left(&mac);
        verified
            .map(|()| content)
            .map_err(|_| SaslError::Invalid("signature"))
    }

    fn max_plaintext(&self) -> usize {
        self.max_plaintext
    }
}

struct Direction {
    signer: Hmac<Md5>,
    cipher: Option<Rc4>,
    sequence: u32,
}

impl Direction {
    fn new(session_key: &[u8], qop: Qop, name: &str) -> Result<Self, SaslError> {
        let derive = |constant: String| Md5::digest([session_key, constant.as_bytes()].concat());
        let signing = derive(format!(
            "Digest session key to {name} signing key magic constant"
        ));
        let sealing = derive(format!("Digest H(A1) to {name} sealing key magic constant"));
        let cipher = (qop == Qop::Privacy).then(|| Rc4::new_from_slice(&sealing));
        Ok(Self {
            signer: Hmac::<Md5>::new_from_slice(&signing).map_err(|_| SaslError::Invalid("key"))?,
            cipher: cipher.transpose().map_err(|_| SaslError::Invalid("key"))?,
            sequence: 0,
        })
    }

    /// Fails instead of wrapping around, which would allow replays.
    fn next_sequence(&mut self) -> Result<[u8; 4], SaslError> {
        let current = self.sequence;
        self.sequence = current
            .checked_add(1)
            .ok_or(SaslError::Invalid("sequence number"))?;
        Ok(current.to_be_bytes())
    }

    fn mac(&self, sequence: [u8; 4], content: &[u8]) -> Hmac<Md5> {
        let mut mac = self.signer.clone();
        Mac::update(&mut mac, &sequence);
        Mac::update(&mut mac, content);
        mac
    }

    fn apply_cipher(&mut self, bytes: &mut [u8]) {
        if let Some(cipher) = &mut self.cipher {
            cipher.apply_keystream(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_repeated_reordered_and_reflected_messages_are_refused() {
        for qop in [Qop::Integrity, Qop::Privacy] {
            let server = || Layer::new(&[7; 16], qop, 1024).unwrap();
            let mut client = server();
            std::mem::swap(&mut client.incoming, &mut client.outgoing);
            let [first, second] = [b"one", b"two"].map(|text| client.seal(text).unwrap());
            assert_eq!(first.starts_with(b"one"), qop == Qop::Integrity);
            let mut receiver = server();
            assert_eq!(receiver.open(&first).unwrap(), b"one");
            assert_eq!(receiver.open(&second).unwrap(), b"two");
            receiver.open(&second).unwrap_err();
            server().open(&second).unwrap_err();
            client.open(&first).unwrap_err();
            for position in 0..first.len() {
                let mut changed = first.clone();
                changed[position] ^= 1;
                server().open(&changed).unwrap_err();
                server().open(&first[position + 1..]).unwrap_err();
            }
        }
    }
}
