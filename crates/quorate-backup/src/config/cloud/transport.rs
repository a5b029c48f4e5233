//! The layer between the cloud clients and HTTP, which sees every request that they make.
//!
//! It applies the idle timeout, adds checksums, and announces a metadata service. The metadata
//! service is recognized by its requests, so the notice does not depend on the order in which
//! `object_store` looks for credentials.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use object_store::{
    ClientConfigKey, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpResponseBody, HttpService, ReqwestConnector,
    },
};

use super::{checksum::Checksums, describe, progress::Link};
use crate::{
    config::Notice,
    diagnosis::{NO_BULK_DELETE, NO_CREDENTIALS, NO_ROOTS, OTHER_REGION, Stalled},
    limits::transfer::LARGE_BYTES,
};

/// The settings that all HTTP clients of one store share.
#[derive(Clone)]
pub(super) struct Transport {
    pub(super) link: Arc<Link>,
    pub(super) notice: Arc<Notice>,
    /// The places that had no credentials.
    pub(super) searched: Arc<str>,
    /// Present for S3.
    pub(super) checksums: Option<Arc<Checksums>>,
    pub(super) metadata_disabled: bool,
    pub(super) imdsv1_fallback: bool,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connect = |options: &ClientOptions| ReqwestConnector::default().connect(options);
        let (client, has_roots) = match connect(options) {
            Ok(client) => (client, true),
            // If this succeeds, the system's certificates were the problem.
            Err(_) => (
                connect(&options.clone().with_no_system_certificates(true))?,
                false,
            ),
        };
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        if !has_roots && allows_http.is_some_and(|it| it == "false") {
            let (store, source) = ("HTTP", NO_ROOTS.into());
            return Err(object_store::Error::Generic { store, source });
        }
        Ok(HttpClient::new(Service {
            transport: self.clone(),
            client,
            has_roots,
        }))
    }
}

#[derive(Debug)]
struct Service {
    transport: Transport,
    client: HttpClient,
    has_roots: bool,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !self.has_roots && request.uri().scheme_str() == Some("https") {
            return Err(failed(NO_ROOTS.to_owned()));
        }
        if is_for_metadata(&request) {
            return self.ask_metadata(request).await;
        }
        if let Some(checksums) = &self.transport.checksums
            && request.method() == "PUT"
        {
            checksums.add(&mut request).await?;
        }
        let is_bulk_delete = request.uri().query() == Some("delete");
        let response = self.execute(request).await?;
        let region = response.headers().get("x-amz-bucket-region");
        match (response.status().as_u16(), region) {
            (301, Some(region)) => {
                let region = String::from_utf8_lossy(region.as_bytes());
                Err(failed(format!("{OTHER_REGION} {region}")))
            }
            (405 | 501, _) if is_bulk_delete => Err(failed(NO_BULK_DELETE.to_owned())),
            _ => Ok(response),
        }
    }
}

impl Service {
    async fn execute(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (link, uri) = (&self.transport.link, request.uri());
        let is_tls = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let bytes = request.body().content_length() as u64;
        let reply = self.client.execute(request);
        let reply = match bytes < LARGE_BYTES {
            true => link.receive(reply).await,
            false => link.send(bytes, port, reply).await,
        };
        let response = reply.map_err(stalled)??;
        Ok(response.map(|body| watch(body, Arc::clone(link))))
    }

    async fn ask_metadata(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Transport {
            notice, searched, ..
        } = &self.transport;
        let missing = format!("{NO_CREDENTIALS} {searched}");
        if self.transport.metadata_disabled {
            return Err(failed(format!(
                "{missing}; AWS_EC2_METADATA_DISABLED is set"
            )));
        }
        let host = request.uri().authority().map_or("", |it| it.as_str());
        let service = format!("the metadata service at {host}");
        let announce = || (notice.show)(&format!("{missing}; asking {service}"));
        notice.once.call_once(announce);
        let may_be_denied = self.transport.imdsv1_fallback && request.method() == "PUT";
        match self.execute(request).await {
            Ok(reply) if reply.status().is_success() => Ok(reply),
            Ok(reply) if reply.status() == 403 && may_be_denied => Ok(reply),
            Ok(reply) => Err(failed(format!(
                "{missing}; {service} answered {}",
                reply.status()
            ))),
            // The stall stays in the chain of causes, where it limits the retries.
            Err(source) => {
                let message = format!("{missing}; {service} failed: {}", describe(&source));
                Err(HttpError::new(
                    source.kind(),
                    MetadataError { message, source },
                ))
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct MetadataError {
    message: String,
    source: HttpError,
}

/// Returns true for a request to the metadata service of AWS, Google or Azure.
fn is_for_metadata(request: &HttpRequest) -> bool {
    let (path, headers) = (request.uri().path(), request.headers());
    path.ends_with("/latest/api/token")
        || path.contains("/latest/meta-data/iam/")
        || headers.contains_key("metadata-flavor")
        || headers.contains_key("metadata")
}

/// Applies the idle timeout to each chunk of a reply.
fn watch(body: HttpResponseBody, link: Arc<Link>) -> HttpResponseBody {
    let frames = stream::try_unfold((body, link, 0), |(mut body, link, bytes)| async move {
        let Some(frame) = link.receive(body.frame()).await.map_err(stalled)? else {
            return Ok(None);
        };
        let frame = frame?;
        // Small replies, such as those to polls, must not keep a dead request waiting.
        if bytes >= LARGE_BYTES {
            link.mark_busy();
        }
        let bytes = bytes + frame.data_ref().map_or(0, |data| data.len() as u64);
        Ok(Some((frame, (body, link, bytes))))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}

fn stalled(error: Stalled) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, error)
}

fn failed(message: String) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, message.into())
}
