//! ListMultipartUploads: a page of the uploads that are neither completed nor aborted.

use std::collections::BTreeMap;

use ozone_client::Objects;
use ozone_client::objects::UploadsPage;
use ozone_client::wire::om::MultipartUploadInfo;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result};

use crate::bucket::list::Encoding;
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::{initiator, owner, timestamp};
use crate::multipart::page_size;
use crate::object::storage_class;

/// Uploads per OM request.
const SCAN_PAGE_SIZE: u32 = 1000;

/// A position in a listing: a key and an upload id, or a common prefix and an empty string.
type Marker = (String, String);

#[derive(Default)]
struct Page {
    uploads: Vec<MultipartUploadInfo>,
    prefixes: Vec<String>,
    /// The last entry, if the listing is truncated.
    next: Option<Marker>,
}

/// Groups uploads by a delimiter and keeps the first `limit + 1` entries after the marker.
struct Groups<'a> {
    prefix: &'a str,
    delimiter: &'a str,
    after: Marker,
    limit: usize,
    /// An entry without an upload is a common prefix.
    first: BTreeMap<Marker, Option<MultipartUploadInfo>>,
}

impl Groups<'_> {
    /// Returns the key's common prefix, if the delimiter occurs after the request's prefix.
    fn group(&self, key: &str) -> Option<String> {
        let rest = key.strip_prefix(self.prefix)?;
        let at = rest.find(self.delimiter)?;
        Some(key[..self.prefix.len() + at + self.delimiter.len()].to_owned())
    }

    fn add(&mut self, upload: MultipartUploadInfo) {
        let (marker, upload) = match self.group(&upload.key_name) {
            Some(group) => ((group, String::new()), None),
            None => {
                let marker = (upload.key_name.clone(), upload.upload_id.clone());
                (marker, Some(upload))
            }
        };
        // A marker without an upload id skips all uploads of its key.
        let is_after = match self.after.1.is_empty() {
            true => marker.0 > self.after.0,
            false => marker > self.after,
        };
        if is_after {
            self.first.insert(marker, upload);
        }
        if self.first.len() > self.limit + 1 {
            self.first.pop_last();
        }
    }

    fn page(mut self) -> Page {
        debug_assert!(
            self.first.len() <= self.limit + 1,
            "at most one entry beyond the page is buffered"
        );
        let more = self.first.len() > self.limit;
        while self.first.len() > self.limit {
            self.first.pop_last();
        }
        let last = self
            .first
            .last_key_value()
            .map(|(marker, _)| marker.clone());
        let mut page = Page {
            next: last.filter(|_| more),
            ..Page::default()
        };
        for ((key, _), upload) in self.first {
            match upload {
                Some(upload) => page.uploads.push(upload),
                None => page.prefixes.push(key),
            }
        }
        page
    }
}

impl Gateway {
    /// Returns a page of uploads in the OM's order.
    async fn plain_page(
        &self,
        objects: &Objects,
        bucket: &str,
        page: UploadsPage,
    ) -> S3Result<Page> {
        let found = objects.list_multipart(&self.volume, bucket, page).await;
        let found = found.map_err(to_s3_error)?;
        let more = found.is_truncated();
        let last = found.uploads_list.last().filter(|_| more);
        Ok(Page {
            next: last.map(|last| (last.key_name.clone(), last.upload_id.clone())),
            uploads: found.uploads_list,
            prefixes: Vec::new(),
        })
    }

    /// Returns a page with common prefixes. The OM does not sort strictly by key: uploads of `a/b` fall between those
    /// of `a`. So this scans all uploads under the prefix, keeping only one page in memory.
    async fn grouped_page(
        &self,
        objects: &Objects,
        bucket: &str,
        page: UploadsPage,
        delimiter: &str,
    ) -> S3Result<Page> {
        let mut groups = Groups {
            prefix: &page.prefix,
            delimiter,
            after: (page.key_marker, page.id_marker),
            limit: page.limit as usize,
            first: BTreeMap::new(),
        };
        let mut after = Marker::default();
        loop {
            let next = UploadsPage {
                prefix: page.prefix.clone(),
                key_marker: after.0,
                id_marker: after.1,
                limit: SCAN_PAGE_SIZE,
            };
            let read = self.plain_page(objects, bucket, next).await?;
            read.uploads
                .into_iter()
                .for_each(|upload| groups.add(upload));
            match read.next {
                Some(next) => after = next,
                None => return Ok(groups.page()),
            }
        }
    }

    pub(crate) async fn multipart_list(
        &self,
        request: S3Request<ListMultipartUploadsInput>,
    ) -> HandlerResult<ListMultipartUploadsOutput> {
        let input = &request.input;
        let expected = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, expected)
            .await?;
        let encoding = Encoding::new(input.encoding_type.as_ref())?;
        let limit = page_size(input.max_uploads)?;
        let wanted = UploadsPage {
            prefix: input.prefix.clone().unwrap_or_default(),
            key_marker: input.key_marker.clone().unwrap_or_default(),
            id_marker: input.upload_id_marker.clone().unwrap_or_default(),
            limit,
        };
        let delimiter = input.delimiter.as_deref().filter(|text| !text.is_empty());
        let page = match delimiter {
            Some(delimiter) => {
                self.grouped_page(&objects, &input.bucket, wanted, delimiter)
                    .await?
            }
            None => self.plain_page(&objects, &input.bucket, wanted).await?,
        };
        let page = match limit {
            0 => Page::default(),
            _ => page,
        };
        let upload = |upload: MultipartUploadInfo| MultipartUpload {
            initiated: Some(timestamp(upload.creation_time)),
            initiator: Some(initiator(upload.owner())),
            owner: Some(owner(upload.owner())),
            key: Some(encoding.text(upload.key_name)),
            storage_class: Some(storage_class::of_upload(&upload.upload_id)),
            upload_id: Some(upload.upload_id),
            ..Default::default()
        };
        let prefix = |prefix: String| CommonPrefix {
            prefix: Some(encoding.text(prefix)),
        };
        let (next_key, next_id) = page.next.unzip();
        let input = request.input;
        Ok(S3Response::new(ListMultipartUploadsOutput {
            bucket: Some(input.bucket),
            prefix: input.prefix.map(|text| encoding.text(text)),
            delimiter: input.delimiter.map(|text| encoding.text(text)),
            encoding_type: input.encoding_type,
            key_marker: Some(encoding.text(input.key_marker.unwrap_or_default())),
            upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
            is_truncated: Some(next_key.is_some()),
            next_key_marker: next_key.map(|text| encoding.text(text)),
            next_upload_id_marker: next_id.filter(|id| !id.is_empty()),
            max_uploads: i32::try_from(limit).ok(),
            common_prefixes: Some(page.prefixes.into_iter().map(prefix).collect()),
            uploads: Some(page.uploads.into_iter().map(upload).collect()),
            ..Default::default()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists with page size `limit` and returns the entries of all pages.
    fn pages(uploads: &[(&str, &str)], prefix: &str, limit: usize) -> Vec<String> {
        let mut after = Marker::default();
        let mut found = Vec::new();
        loop {
            let mut groups = Groups {
                prefix,
                delimiter: "/",
                after,
                limit,
                first: BTreeMap::new(),
            };
            for (key, id) in uploads.iter().filter(|(key, _)| key.starts_with(prefix)) {
                groups.add(MultipartUploadInfo {
                    key_name: (*key).to_owned(),
                    upload_id: (*id).to_owned(),
                    ..Default::default()
                });
            }
            let page = groups.page();
            assert!(page.uploads.len() + page.prefixes.len() <= limit);
            let uploads = page.uploads.iter();
            found.extend(uploads.map(|upload| format!("{} {}", upload.key_name, upload.upload_id)));
            found.extend(page.prefixes);
            match page.next {
                Some(next) => after = next,
                None => return found,
            }
        }
    }

    #[test]
    fn each_upload_and_each_common_prefix_is_on_one_page() {
        // The OM's order: sorted by `key/id`.
        let uploads = [
            ("a!", "5"),
            ("a", "1"),
            ("a/b", "3"),
            ("a/b/c", "4"),
            ("a", "9"),
            ("b", "2"),
        ];
        for limit in 1..8 {
            let mut found = pages(&uploads, "", limit);
            found.sort();
            assert_eq!(found, ["a 1", "a 9", "a! 5", "a/", "b 2"], "{limit}");
            let mut found = pages(&uploads, "a/", limit);
            found.sort();
            assert_eq!(found, ["a/b 3", "a/b/"], "{limit}");
        }
    }
}
