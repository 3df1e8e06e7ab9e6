//! ListObjectAnnotations. No object has annotations, but boto3 lists them to complete a copy in parts.

use s3s::{Body, S3Request, S3Response, S3Result, s3_error};

use crate::error::to_s3_error;
use crate::gateway::Gateway;
use crate::http::uri::has_parameter;
use crate::http::xml;
use crate::object::get_request::GetRequest;
use crate::object::names;
use crate::object::read::Key;

impl Gateway {
    pub(crate) async fn annotations_list(
        &self,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        if has_parameter(&request.uri, "annotationName") {
            return Err(s3_error!(
                NotImplemented,
                "GetObjectAnnotation is not implemented"
            ));
        }
        let GetRequest {
            bucket, key, owner, ..
        } = GetRequest::new(request)?;
        let objects = self
            .objects_for_bucket(request, &bucket, owner.as_ref())
            .await?;
        let name = names::key(&objects, &self.volume, &bucket, &key).await?;
        let found = Key::new(objects.head_object(name).await.map_err(to_s3_error)?, &key)?;
        xml::response(|out| {
            out.element_with_ns("ListObjectAnnotationsOutput", xml::NAMESPACE, |out| {
                out.content("Annotations", "")?;
                out.content("Bucket", &bucket)?;
                out.content("Key", &found.info.key_name)?;
                out.content("AnnotationCount", "0")
            })
        })
    }
}
