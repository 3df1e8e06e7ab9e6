//! Removes secrets from text: by their value if this host knows it, and otherwise by their name or their shape.

use std::fs::File;
use std::io::Read;
use std::ops::Range;

use ozone_config::{Config, ConfigSources, keys};

pub(super) const REDACTED: &str = "<redacted>";

/// The ends of the names of secrets, in lower case and without punctuation.
const NAMES: [&str; 12] = [
    "secret",
    "token",
    "signature",
    "credential",
    "credentials",
    "secretkey",
    "accesskey",
    "apikey",
    "privatekey",
    "customerkey",
    "encryptionkey",
    "bearer",
];
/// The same for secrets that may contain spaces.
const PHRASE_NAMES: [&str; 6] = [
    "password",
    "passwd",
    "passphrase",
    "authorization",
    "cookie",
    "otlpheaders",
];
/// The environment of the systemd units.
const UNIT_VARIABLES: &str = "/etc/default/ozone";
/// A shorter value would match ordinary words, such as `false`. Only its name finds it.
const MIN_KNOWN_LENGTH: usize = 6;
const RANDOM_LENGTH: usize = 32;
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Holds the values of the known secrets.
pub(super) struct Redactor(Vec<String>);

impl Redactor {
    /// Collects the secrets that the caller can read. Blocks.
    pub(super) fn of_host(config: &Config, sources: &ConfigSources) -> Self {
        let units = read(UNIT_VARIABLES);
        let lines = units.lines().chain(sources.sets.iter().map(String::as_str));
        let variables = sources.env.iter().map(|(name, value)| (&**name, &**value));
        let mut known = Vec::new();
        for (name, value) in config
            .iter()
            .chain(variables)
            .chain(lines.filter_map(|it| it.split_once('=')))
        {
            if name.ends_with(".key.file") || name.ends_with(".credentials.file") {
                known.extend(
                    read(value)
                        .split(['\n', ':'])
                        .map(|it| it.trim().to_owned()),
                );
            } else if is_secret(name) && keys::spec(name).is_none() {
                known.push(value.trim_matches(['"', '\'']).to_owned());
            }
            let passwords = in_urls(value).filter_map(|it| value[it].split_once(':'));
            known.extend(passwords.map(|(_, password)| password.to_owned()));
        }
        known.retain(|it| it.len() >= MIN_KNOWN_LENGTH);
        // Logs quote values.
        known.extend(Vec::from_iter(
            known.iter().map(|it| it.escape_debug().to_string()),
        ));
        Self(known)
    }

    /// Replaces each secret. All rules see the original text, so that none hides a secret from another.
    pub(super) fn clean(&self, text: &str) -> String {
        let known = self.0.iter().flat_map(|it| text.match_indices(it.as_str()));
        let mut secrets = Vec::from_iter(known.map(|(at, it)| at..at + it.len()));
        secrets.extend(pem_blocks(text).chain(in_urls(text)));
        secrets.extend(words(text, "+/_-").filter(|it| is_random(&text[it.clone()])));
        let names = words(text, "._-").filter(|it| is_secret(&text[it.clone()]));
        secrets.extend(names.filter_map(|name| value_of(text, name)));
        secrets.sort_by_key(|it| it.start);
        let (mut clean, mut done) = (String::new(), 0);
        for secret in secrets {
            if secret.start >= done {
                clean.extend([&text[done..secret.start], REDACTED]);
            }
            done = done.max(secret.end);
        }
        clean + &text[done..]
    }
}

/// Returns nothing for a file that the caller cannot read.
fn read(path: &str) -> String {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|it| it.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

fn ends_with(name: &str, ends: &[&str]) -> bool {
    let plain = name.replace(['.', '_', '-'], "").to_ascii_lowercase();
    ends.iter().any(|it| plain.ends_with(it))
}

fn is_secret(name: &str) -> bool {
    ends_with(name, &NAMES) || ends_with(name, &PHRASE_NAMES)
}

/// Returns the runs of ASCII letters, digits and `marks`.
fn words(text: &str, marks: &str) -> impl Iterator<Item = Range<usize>> {
    let is_part = move |c: char| c.is_ascii_alphanumeric() || marks.contains(c);
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + text[end..].find(is_part)?;
        end = text[start..]
            .find(|c| !is_part(c))
            .map_or(text.len(), |at| start + at);
        Some(start..end)
    })
}

/// Finds the value in `name=value`, `"name": "value"`, `--name value`, `Bearer value` and `"value" of name`.
fn value_of(text: &str, name: Range<usize>) -> Option<Range<usize>> {
    let before = text[..name.start].rsplit('\n').next()?;
    if before.ends_with("\" of ") || before.ends_with("\" for ") {
        let line = name.start - before.len();
        return Some(line + before.find('"')?..line + before.rfind('"')? + 1);
    }
    let (word, after) = (&text[name.clone()], text[name.end..].split('\n').next()?);
    let value = match after
        .trim_start_matches(['"', '\'', '\\', ' '])
        .strip_prefix(['=', ':'])
    {
        // The module in a line of a log.
        _ if before.ends_with("::") => return None,
        Some(value) => value.trim_start(),
        None if word.starts_with("--") || word == "Bearer" => after.trim_start(),
        None => return None,
    };
    let first = value.split([' ', '&']).next()?;
    // The end of a quotation or a list depends on the format, so the rest of the line goes.
    let is_phrase = ends_with(word, &PHRASE_NAMES) || first.contains(['"', '\'', '[', '(']);
    let start = name.end + after.len() - value.len();
    Some(start..start + if is_phrase { value.len() } else { first.len() })
}

/// Finds `user:password` in URLs. The last `@` ends it, because operators do not escape their passwords.
fn in_urls(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("://").filter_map(|(at, mark)| {
        let start = at + mark.len();
        let length = text[start..]
            .split(char::is_whitespace)
            .next()?
            .rfind('@')?;
        Some(start..start + length)
    })
}

/// A block whose other end was cut off reaches to that end of the text.
fn pem_blocks(text: &str) -> impl Iterator<Item = Range<usize>> {
    let (begin, end) = ("-----BEGIN ", "-----END ");
    let headless = text.find(end).filter(|at| !text[..*at].contains(begin));
    let blocks = text.match_indices(begin);
    blocks
        .map(move |(at, _)| {
            at..text[at..]
                .find(end)
                .map_or(text.len(), |length| at + length)
        })
        .chain(headless.map(|at| 0..at))
}

/// Whether a part of `word` is hexadecimal, or mixes cases and digits as Base64 does. UUIDs and most paths do neither.
fn is_random(word: &str) -> bool {
    let class = |c: u8| (c.is_ascii_uppercase(), c.is_ascii_lowercase());
    word.as_bytes().windows(RANDOM_LENGTH).any(|part| {
        // Base64 averages 13 capitals, 10 small letters that are no hex digits, and 18 changes.
        let letters = part.iter().filter(|c| matches!(c, b'g'..=b'z')).count();
        let capitals = part.iter().filter(|c| c.is_ascii_uppercase()).count();
        let changes = part
            .windows(2)
            .filter(|it| it.iter().all(u8::is_ascii_alphanumeric) && class(it[0]) != class(it[1]))
            .count();
        part.iter().all(u8::is_ascii_hexdigit) || (capitals >= 6 && letters >= 3 && changes >= 11)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_secret_is_found_by_its_name_or_shape() {
        for text in [
            "é awsSecret=XYZ é",
            "ssl.keystore.password = two XYZ",
            r#"{"message":"{\"SessionToken\": \"a XYZ\"}"}"#,
            "Key { secret: Some([1, XYZ]) }",
            "GET /b/k?X-Amz-Signature=XYZ&x=1",
            "Authorization: Basic XYZ",
            "sent Bearer XYZ",
            "ozone join --token XYZ host",
            "https://ann:a@b/XYZ@host/bucket",
            "cannot expand \"XYZ${\" of fs.s3a.secret.key: no end",
            "-----BEGIN PRIVATE KEY-----\nXYZ\n-----END PRIVATE KEY-----",
            "XYZ\n-----END PRIVATE KEY-----",
            "got q7Lm/2bXYZr9+TfA0wKd83hNcVe1uJs5GpBz4oRi",
        ] {
            let clean = Redactor(Vec::new()).clean(text);
            assert!(
                !clean.contains("XYZ") && clean.contains(REDACTED),
                "{clean}"
            );
        }
    }

    #[test]
    fn ids_paths_and_messages_stay() {
        let text = "WARN ozone_security::token: the token has expired request_id=0a1b2c3d-17 key=report.ods\n\
                    /var/lib/ozone/hdds/CID-08a8f6e6-dbd3-49a3-9b60-76c57c0cd7a7/current/containerDir0\n\
                    08a8f6e6-dbd3-49a3-9b60-7a6c5d7c0d7a/RATIS/THREE/RATIS/OPEN/Follower\n\
                    hdds.block.token.expiry.time=1d http://host:9874/prom CN=om@host\n\
                    om_requests_total{op=\"GetS3Secret\"} 3\n";
        assert_eq!(Redactor(Vec::new()).clean(text), text);
    }
}
