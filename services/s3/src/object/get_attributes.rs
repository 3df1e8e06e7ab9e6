//! GetObjectAttributes: a HeadObject that answers with a document.

use http::HeaderMap;
use s3s::dto::{Checksum, GetObjectAttributesParts, ObjectPart};
use s3s::{Body, S3ErrorCode, S3Response, S3Result};

use crate::body::checksum::{self, with_checksum};
use crate::error::error_with_message;
use crate::http::xml;
use crate::object::get_request::text;
use crate::object::read::Key;
use crate::object::storage_class;

const ATTRIBUTES: [&str; 5] = [
    "ETag",
    "Checksum",
    "ObjectParts",
    "StorageClass",
    "ObjectSize",
];
/// Maximum number of parts in a response.
const MAX_PARTS: u32 = 1000;

/// Answers a request with the headers `request`. `head` has the headers of the response to a HeadObject.
pub(super) fn response(
    key: &Key,
    request: &HeaderMap,
    head: &HeaderMap,
) -> S3Result<S3Response<Body>> {
    let names = text(request, "x-amz-object-attributes").unwrap_or_default();
    let names: Vec<_> = names.split(',').map(str::trim).collect();
    if !names.iter().all(|name| ATTRIBUTES.contains(name)) {
        let message = format!(
            "x-amz-object-attributes must list some of {}",
            ATTRIBUTES.join(", ")
        );
        return Err(error_with_message(S3ErrorCode::InvalidArgument, message));
    }
    let parts = parts(key, request)?;
    let sum = key.checksum().map(|sum| Checksum {
        checksum_type: Some(checksum::type_of(sum)),
        ..with_checksum!(Checksum, Some(sum))
    });
    let class = storage_class::name(key.info.ec_replication_config.is_some());
    // This operation does not quote the ETag.
    let mut response = xml::response(|out| {
        out.element_with_ns("GetObjectAttributesResponse", xml::NAMESPACE, |out| {
            let mut requested = ATTRIBUTES.into_iter().filter(|name| names.contains(name));
            requested.try_for_each(|name| match name {
                "ETag" => out.content(name, &key.etag),
                "Checksum" => out.flattened_list(name, &sum),
                "ObjectParts" => out.flattened_list(name, &parts),
                "StorageClass" => out.content(name, class),
                _ => out.content(name, &key.size().to_string()),
            })
        })
    })?;
    for name in ["last-modified", "x-amz-version-id"] {
        if let Some(value) = head.get(name) {
            response.headers.insert(name, value.clone());
        }
    }
    Ok(response)
}

/// Returns the requested page of the parts of a multipart object.
fn parts(key: &Key, request: &HeaderMap) -> S3Result<Option<GetObjectAttributesParts>> {
    let number = |name: &str, default: u32| {
        let parsed = text(request, name).map_or(Ok(default), |text| text.parse());
        parsed.map_err(|_| {
            error_with_message(
                S3ErrorCode::InvalidArgument,
                format!("{name} must be a number"),
            )
        })
    };
    let after = number("x-amz-part-number-marker", 0)?;
    let limit = number("x-amz-max-parts", MAX_PARTS)?.min(MAX_PARTS);
    let total: u32 = key.parts().iter().map(|run| run.count).sum();
    let sizes = key
        .parts()
        .iter()
        .flat_map(|run| std::iter::repeat_n(run.size, run.count as usize));
    let page = (1..=total)
        .zip(sizes)
        .skip(after as usize)
        .take(limit as usize);
    let page = page.map(|(number, size)| {
        let sum = key
            .checksum()
            .and_then(|whole| checksum::of_part(whole, number));
        ObjectPart {
            part_number: number.try_into().ok(),
            size: size.try_into().ok(),
            ..with_checksum!(ObjectPart, sum.as_ref())
        }
    });
    let last = after.saturating_add(limit).min(total);
    Ok((total > 0).then(|| GetObjectAttributesParts {
        is_truncated: Some(last < total),
        max_parts: limit.try_into().ok(),
        next_part_number_marker: last.try_into().ok(),
        part_number_marker: after.try_into().ok(),
        parts: Some(page.collect()),
        total_parts_count: total.try_into().ok(),
    }))
}
