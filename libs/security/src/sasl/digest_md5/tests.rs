use super::*;

/// The example of RFC 2831, section 4.
const RESPONSE: &str = "charset=utf-8,username=\"chris\",realm=\"elwood.innosoft.com\",nonce=\"OA6MG9tEQGm2hh\",\
    nc=00000001,cnonce=\"OA6MHXh6VqTrRk\",digest-uri=\"imap/elwood.innosoft.com\",\
    response=d388dad90d4bbd760a152321f2143af7,qop=auth";
const NONCE: &str = "OA6MG9tEQGm2hh";

fn verify(nonce: &str, offered: Qop, password: &str) -> Result<Verified, SaslError> {
    let challenge = Challenge {
        nonce: nonce.to_owned(),
        offered: vec![offered],
    };
    challenge.verify_text(&Response::parse(RESPONSE.as_bytes())?, password)
}

#[test]
fn the_example_of_the_rfc_is_accepted() {
    let verified = verify(NONCE, Qop::Authentication, "secret").unwrap();
    assert_eq!(verified.proof, b"rspauth=ea40f60335c427b5527b84dbabcdfffd");
}

#[test]
fn a_wrong_password_a_replay_and_a_downgrade_are_refused() {
    assert!(matches!(
        verify(NONCE, Qop::Authentication, "guess"),
        Err(SaslError::Password)
    ));
    assert!(matches!(
        verify("fresh", Qop::Authentication, "secret"),
        Err(SaslError::Password)
    ));
    assert!(matches!(
        verify(NONCE, Qop::Privacy, "secret"),
        Err(SaslError::Protection)
    ));
}
