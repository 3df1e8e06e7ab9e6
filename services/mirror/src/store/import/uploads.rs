//! The unfinished multipart uploads of the source, which an import cannot carry.

use super::listing::Object;
use super::objects::Objects;
use super::xml::Element;
use crate::error::Result;

/// The most uploads in a refusal.
const NAMED: usize = 20;

/// Refuses a source with uploads below its prefix.
pub(super) async fn check(objects: &Objects) -> Result<()> {
    let store = &objects.store;
    let Some(text) = objects.setting("uploads").await? else {
        return Err(store.refusal(
            "does not show this user its unfinished uploads: grant that right, or add --waive uploads",
        ));
    };
    // MinIO takes a prefix for a whole key, so the listing has none.
    let (mut page, mut keys) = (
        Element::parse(text.as_bytes()).unwrap_or_default(),
        Vec::new(),
    );
    let mut markers = <[String; 2]>::default();
    loop {
        for upload in page.all("Upload") {
            let Some(key) = upload.text("Key").strip_prefix(&objects.prefix) else {
                continue;
            };
            let object = Object {
                key: key.to_owned(),
                ..Object::default()
            };
            // It also lists the uploads of its other buckets.
            if keys.len() < NAMED && objects.has_upload(&object, upload.text("UploadId")).await? {
                keys.push(object.key);
            }
        }
        if !keys.is_empty() {
            return Err(store.refusal(format!(
                "has unfinished uploads, such as {keys:?}, which an import cannot carry: let them end, or add --waive uploads"
            )));
        }
        if page.text("IsTruncated") != "true" {
            return Ok(());
        }
        let next = ["NextKeyMarker", "NextUploadIdMarker"].map(|it| page.text(it).to_owned());
        if next == markers {
            return Err(store.failure("a truncated listing does not say where it continues"));
        }
        let query = [
            ("uploads", ""),
            ("key-marker", &*next[0]),
            ("upload-id-marker", &*next[1]),
        ];
        page = objects.document(&query).await?;
        markers = next;
    }
}
