//! The program's own files and routes, which need no token.
//!
//! They are outside the router and have no caller, so none of them can reach a route of the API.

use std::{collections::BTreeMap, fmt, net::IpAddr, panic::AssertUnwindSafe, sync::Arc};

use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    session::{self, Sessions},
    site::{Site, files::RESERVED},
};
use crate::{
    auth::audit::record::Trail,
    base::{body, error::ApiError, limits::PUBLIC_BODY},
};

type Responding = BoxFuture<'static, Result<Response, ApiError>>;

#[derive(Default)]
pub(crate) struct PublicRoutes {
    by_path: BTreeMap<String, PublicRoute>,
    /// Answers all other paths that are not the server's own.
    site: Option<PublicRoute>,
}

pub(crate) enum PublicRoute {
    File(HeaderValue, Bytes),
    Handler(Box<dyn Fn(Request, Option<IpAddr>) -> Responding + Send + Sync>),
    Session(Box<Sessions>),
    Site(Box<Site>),
}

impl PublicRoutes {
    #[track_caller]
    pub(crate) fn insert(&mut self, path: &str, route: PublicRoute) {
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#".contains(&byte);
        assert!(
            path.starts_with('/') && path.bytes().all(is_plain),
            "the path {path:?} must start with a slash, be percent-encoded and have no query"
        );
        let first = path.split('/').nth(1).unwrap_or_default();
        assert!(
            !RESERVED.contains(&first),
            "the server itself uses /{first}: choose another path than {path:?}"
        );
        self.by_path.insert(path.to_owned(), route);
    }

    pub(crate) fn with_site(site: Option<Site>) -> Self {
        Self {
            by_path: BTreeMap::new(),
            site: site.map(Box::new).map(PublicRoute::Site),
        }
    }

    pub(crate) fn insert_sessions(&mut self, sessions: Sessions) {
        let route = PublicRoute::Session(Box::new(sessions));
        self.by_path.insert(session::PATH.to_owned(), route);
    }

    pub(crate) fn has_site(&self) -> bool {
        self.site.is_some()
    }

    pub(crate) fn site(&self) -> Option<&Site> {
        match &self.site {
            Some(PublicRoute::Site(site)) => Some(site),
            _ => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_path.is_empty() && !self.has_site()
    }

    pub(crate) fn get(&self, path: &str) -> Option<&PublicRoute> {
        self.by_path.get(path).or_else(|| {
            let site = self.site.as_ref()?;
            let first = path.split('/').nth(1)?;
            (!RESERVED.contains(&first)).then_some(site)
        })
    }
}

impl PublicRoute {
    pub(crate) fn handler<A, R, F>(
        handler: impl Fn(A, Option<IpAddr>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + Send,
        R: Serialize,
        F: Future<Output = Result<R, String>> + Send,
    {
        let handler = Arc::new(handler);
        Self::Handler(Box::new(move |request, client| {
            let handler = Arc::clone(&handler);
            Box::pin(async move {
                let shape = "send the JSON of the route's argument type";
                let arguments = body::json(request, PUBLIC_BODY, shape).await?;
                let result = handler(arguments, client).await.map_err(|reason| {
                    let hint = "the message comes from the program that serves this route";
                    ApiError::new(StatusCode::CONFLICT, "refused", reason, hint)
                })?;
                let json =
                    serde_json::to_vec(&result).map_err(|error| ApiError::unexpected(&error))?;
                Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
            })
        }))
    }

    /// Returns the name in the audit log.
    pub(crate) fn action(&self, method: &Method) -> &'static str {
        match self {
            Self::File(..) | Self::Site(_) => "get_file",
            Self::Session(_) => Sessions::action(method),
            Self::Handler(_) => "call_public_route",
        }
    }

    pub(crate) async fn respond(
        &self,
        request: Request,
        client: Option<IpAddr>,
        trail: Option<&Trail>,
    ) -> Response {
        match (self, request.method()) {
            (Self::Site(site), _) => site.respond(request).await,
            (Self::Session(sessions), _) => {
                let responded = sessions.respond(request, client, trail).await;
                responded.into_response()
            }
            (Self::File(content_type, content), &Method::GET | &Method::HEAD) => {
                let headers = [(header::CONTENT_TYPE, content_type.clone())];
                (headers, content.clone()).into_response()
            }
            (Self::File(..), _) => ApiError::wrong_method("GET").into_response(),
            (Self::Handler(handler), &Method::POST) => {
                let responded = AssertUnwindSafe(handler(request, client))
                    .catch_unwind()
                    .await;
                responded
                    .unwrap_or_else(|_| Err(panicked()))
                    .into_response()
            }
            (Self::Handler(_), _) => ApiError::wrong_method("POST").into_response(),
        }
    }
}

fn panicked() -> ApiError {
    ApiError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "unexpected",
        "the program's handler of this route has panicked",
        "the server's log has the cause",
    )
}

impl fmt::Debug for PublicRoutes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.by_path.keys()).finish()
    }
}
