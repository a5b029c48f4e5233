//! The `Content-MD5` header of an upload to S3, which a bucket with Object Lock demands.
//!
//! `object_store` cannot send that header, and has signed a request before the transport sees it.
//! Amazon S3 refuses a request whose `Content-MD5` or `x-amz-` headers are not signed, so the
//! request is signed again. This is the only place that may add a header.
//!
//! Rejected: the `x-amz-checksum` headers, which `object_store` can sign. Some S3-compatible stores
//! refuse them, while `Content-MD5` is as old as the protocol.

use std::sync::{Arc, OnceLock, Weak};

use data_encoding::{BASE64, HEXLOWER};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::{
    CredentialProvider,
    aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider},
    client::{HttpError, HttpErrorKind, HttpRequest},
};

use crate::task::blocking;

/// Adds checksums to the uploads of one store.
#[derive(Default)]
pub(super) struct Checksums {
    /// The reference is weak because a provider may own an HTTP client, which owns this value.
    credentials: OnceLock<Weak<dyn CredentialProvider<Credential = AwsCredential>>>,
}

impl Checksums {
    /// Sets the store's credentials, which exist only after its HTTP client.
    pub(super) fn sign_with(&self, credentials: &AwsCredentialProvider) {
        self.credentials.get_or_init(|| Arc::downgrade(credentials));
    }

    /// Adds the checksum to an upload that needs one, and renews the signature.
    pub(super) async fn add(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        // S3 Express has no Object Lock, and signs with session keys that `object_store` hides.
        let is_exempt =
            |name: &str| name.starts_with("x-amz-checksum-") || name == "x-amz-s3session-token";
        if request.headers().keys().any(|it| is_exempt(it.as_str())) {
            return Ok(());
        }
        let body = request.body().clone().collect().await?.to_bytes();
        let digest = blocking(move || BASE64.encode(&Md5::digest(&body))).await;
        let value = digest.parse().expect("base64 is a valid header value");
        request.headers_mut().insert("content-md5", value);
        if request.headers().contains_key("authorization") {
            self.sign_again(request).await?;
        }
        Ok(())
    }

    /// Takes the region and the payload's hash from the first signature, so that no setting is
    /// interpreted twice.
    async fn sign_again(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        let header = |name: &str| request.headers().get(name)?.to_str().ok();
        let region = header("authorization").and_then(region).map(str::to_owned);
        // The header is `UNSIGNED-PAYLOAD` if the user has asked for that.
        let hash = header("x-amz-content-sha256");
        let hash = hash.and_then(|it| HEXLOWER.decode(it.as_bytes()).ok());
        let provider = self.credentials.get().and_then(Weak::upgrade);
        let (Some(region), Some(provider)) = (region, provider) else {
            let why = "cannot sign the upload's checksum; set AWS_CHECKSUM_ALGORITHM=sha256";
            return Err(HttpError::new_boxed(HttpErrorKind::Unknown, why.into()));
        };
        let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
        let credential = provider.get_credential().await.map_err(failed)?;
        // The credentials may have been rotated since the first signature.
        request.headers_mut().remove("x-amz-security-token");
        AwsAuthorizer::new(&credential, "s3", &region)
            .with_sign_payload(hash.is_some())
            .try_authorize(request, hash.as_deref())
            .map_err(failed)
    }
}

/// Returns the region in `... Credential=KEY/DATE/REGION/s3/aws4_request, ...`.
fn region(authorization: &str) -> Option<&str> {
    let (scope, _) = authorization.rsplit_once("/s3/aws4_request,")?;
    scope.rsplit('/').next()
}
