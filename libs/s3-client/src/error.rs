//! The texts of failed requests.

use std::error::Error;

fn element<'a>(text: &'a str, tag: &str) -> Option<&'a str> {
    Some(text.split_once(tag)?.1.split_once('<')?.0)
}

/// Returns the code, such as `NoSuchKey`, of the error response that `text` contains.
pub fn error_code(text: &str) -> Option<&str> {
    element(text, "<Code>")
}

/// Adds the deepest cause, such as a refused certificate, which the library's text omits. Keeps only the code and the
/// message of an error response, because the rest may repeat the signed request with its session token.
pub fn describe(error: &dyn Error) -> String {
    let text = error.to_string();
    if let (Some(code), Some((head, _))) = (error_code(&text), text.split_once('<')) {
        return match element(&text, "<Message>") {
            Some(message) => format!("{head}{code}: {message}"),
            None => format!("{head}{code}"),
        };
    }
    let cause = std::iter::successors(error.source(), |&it| it.source()).last();
    match cause.map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_response_is_shown_without_the_signed_request() {
        let error = std::io::Error::other(
            "403: <?xml?><Error><Code>SignatureDoesNotMatch</Code><Message>Check your key.</Message>\
             <CanonicalRequest>x-amz-security-token:secret</CanonicalRequest></Error>",
        );
        assert_eq!(
            describe(&error),
            "403: SignatureDoesNotMatch: Check your key."
        );
    }
}
