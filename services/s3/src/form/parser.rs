//! Reads a `multipart/form-data` body: the fields into memory, and then the file as a stream.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use memchr::memmem;
use s3s::{Body, S3Error, S3ErrorCode, S3Result, s3_error};

use crate::error::error_with_message;

/// Maximum bytes before the file. They are read before any signature is verified.
const MAX_FIELDS: usize = 20 << 10;

/// Values by their names in lower case.
pub(super) type Fields = BTreeMap<String, String>;

pub(super) struct Parser {
    body: Body,
    buffer: BytesMut,
    delimiter: Vec<u8>,
    /// The rest of [`MAX_FIELDS`].
    allowance: usize,
}

fn malformed(reason: &str) -> S3Error {
    error_with_message(
        S3ErrorCode::MalformedPOSTRequest,
        format!("The form is malformed: {reason}"),
    )
}

/// Returns a parameter of a header such as `form-data; name="a"`. Browsers percent-encode quotes within a value.
fn parameter<'a>(header: &'a str, wanted: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let pairs = header.split(|character: char| {
        is_quoted ^= character == '"';
        character == ';' && !is_quoted
    });
    let (_, value) = pairs
        .filter_map(|pair| pair.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
    Some(value.trim().trim_matches('"'))
}

impl Parser {
    pub(super) fn new(content_type: &str, body: Body) -> S3Result<Self> {
        let boundary = parameter(content_type, "boundary").filter(|it| !it.is_empty());
        let boundary = boundary.ok_or_else(|| malformed("its Content-Type has no boundary"))?;
        Ok(Self {
            body,
            // The first delimiter lacks the line break.
            buffer: BytesMut::from("\r\n"),
            delimiter: format!("\r\n--{boundary}").into_bytes(),
            allowance: MAX_FIELDS,
        })
    }

    /// Reads up to the content of the field `file`, and replaces `${filename}` in the fields before it.
    pub(super) async fn fields(&mut self) -> S3Result<Fields> {
        let (delimiter, mut fields) = (self.delimiter.clone(), Fields::new());
        self.text_until(&delimiter).await?;
        loop {
            let head = self.text_until(b"\r\n\r\n").await?;
            let disposition = head
                .lines()
                .find(|line| {
                    line.to_ascii_lowercase()
                        .starts_with("content-disposition:")
                })
                .unwrap_or_default();
            let name = parameter(disposition, "name")
                .ok_or_else(|| malformed("a field has no name"))?
                .to_ascii_lowercase();
            if name == "file" {
                let path = parameter(disposition, "filename").unwrap_or_default();
                let file = path.rsplit(['/', '\\']).next().unwrap_or_default();
                for value in fields.values_mut() {
                    self.spend(value.matches("${filename}").count() * file.len())?;
                    *value = value.replace("${filename}", file);
                }
                return Ok(fields);
            }
            let value = self.text_until(&delimiter).await?;
            if fields.insert(name, value).is_some() {
                return Err(malformed("two fields have the same name"));
            }
        }
    }

    /// Returns the next bytes of the file, or `None` at its end. Fails if the body ends first.
    pub(super) async fn content(&mut self) -> S3Result<Option<Bytes>> {
        loop {
            let ready = match memmem::find(&self.buffer, &self.delimiter) {
                Some(0) => break,
                Some(end) => end,
                None => self.buffer.len().saturating_sub(self.delimiter.len()),
            };
            if ready > 0 {
                return Ok(Some(self.buffer.split_to(ready).freeze()));
            }
            self.fill().await?;
        }
        // Later fields are ignored, but a shutdown awaits only requests that were read to their end.
        while let Some(Ok(_)) = self.body.next().await {}
        Ok(None)
    }

    async fn text_until(&mut self, end: &[u8]) -> S3Result<String> {
        loop {
            if let Some(length) = memmem::find(&self.buffer, end) {
                self.spend(length + end.len())?;
                let text = self.buffer.split_to(length).to_vec();
                self.buffer.advance(end.len());
                return String::from_utf8(text).map_err(|_| malformed("a field is not UTF-8"));
            }
            if self.buffer.len() > self.allowance {
                return Err(too_large());
            }
            self.fill().await?;
        }
    }

    fn spend(&mut self, bytes: usize) -> S3Result<()> {
        self.allowance = self.allowance.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
    }

    async fn fill(&mut self) -> S3Result<()> {
        let Some(Ok(data)) = self.body.next().await else {
            return Err(malformed("it ends without a complete field named file"));
        };
        self.buffer.extend_from_slice(&data);
        Ok(())
    }
}

fn too_large() -> S3Error {
    s3_error!(
        MaxPostPreDataLengthExceededError,
        "The fields before the one named file exceed {} bytes",
        MAX_FIELDS
    )
}

#[cfg(test)]
mod tests {
    use s3s::dto::StreamingBlob;

    use super::*;

    const FORM: &str = "--xy\r\nContent-Disposition: form-data; name=\"Key\"\r\n\r\nin/${filename}\r\n\
                        --xy\r\ncontent-disposition: form-data; filename=\"C:\\a; name=b\"; name=file\r\n\r\n\
                        one\r\n--x\r\n\r\n--xy";

    async fn parse(form: &str, step: usize) -> S3Result<(Fields, Vec<u8>)> {
        let pieces: Vec<std::io::Result<_>> = form
            .as_bytes()
            .chunks(step)
            .map(|it| Ok(Bytes::copy_from_slice(it)))
            .collect();
        let body = StreamingBlob::wrap(futures::stream::iter(pieces));
        let mut parser = Parser::new("multipart/form-data; boundary=\"xy\"", body.into())?;
        let (fields, mut file) = (parser.fields().await?, Vec::new());
        while let Some(data) = parser.content().await? {
            file.extend(data);
        }
        Ok((fields, file))
    }

    #[tokio::test]
    async fn a_form_is_read_in_pieces_of_any_size_and_fails_if_cut_anywhere() {
        for size in 1..FORM.len() {
            let (fields, file) = parse(FORM, size).await.unwrap();
            assert_eq!(fields["key"], "in/a; name=b");
            assert_eq!(file, b"one\r\n--x\r\n");
            parse(&FORM[..size], 7).await.unwrap_err();
        }
    }
}
