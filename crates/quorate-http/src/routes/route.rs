//! A route: a handler behind its [`Action`], served at the method and path that describe it.

use axum::{
    extract::{Request, State},
    handler::Handler,
    routing::{MethodFilter, MethodRouter, any, on},
};
use utoipa::openapi::OpenApi;

use crate::auth::{action::Action, authorize};

/// Returns a [`Route`] for each `handler => action`.
macro_rules! routes {
    ($($($handler:ident)::+ => $action:expr,)*) => {
        vec![$({
            // The derive is the only public way to read a handler's `utoipa::path`.
            #[derive(utoipa::OpenApi)]
            #[openapi(paths($($handler)::+))]
            struct Description;
            Route::new(<Description as utoipa::OpenApi>::openapi(), $action, $($handler)::+)
        }),*]
    };
}

pub(super) use routes;

pub(super) struct Route<S> {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) handler: MethodRouter<S>,
    /// The one operation, and the schemas that it uses.
    pub(super) description: OpenApi,
}

impl<S: Clone + Send + Sync + 'static> Route<S> {
    pub(super) fn new<T: 'static>(
        description: OpenApi,
        action: Action,
        handler: impl Handler<T, S>,
    ) -> Self {
        let (path, method, filter) = endpoint(&description).expect("a handler has one operation");
        let handler = authorized(Some(filter), action, handler);
        Self {
            method,
            path,
            handler,
            description,
        }
    }
}

/// Puts `handler` behind the checks of `action`. Without a `filter`, it receives every method.
pub(super) fn authorized<S: Clone + Send + Sync + 'static, T: 'static>(
    filter: Option<MethodFilter>,
    action: Action,
    handler: impl Handler<T, S>,
) -> MethodRouter<S> {
    let checked = move |State(state): State<S>, request: Request| {
        authorize::run(action, request, |request| handler.call(request, state))
    };
    match filter {
        Some(filter) => on(filter, checked),
        None => any(checked),
    }
}

fn endpoint(description: &OpenApi) -> Option<(String, &'static str, MethodFilter)> {
    let (path, item) = description.paths.paths.iter().next()?;
    let methods = [
        (&item.get, "GET", MethodFilter::GET),
        (&item.put, "PUT", MethodFilter::PUT),
        (&item.post, "POST", MethodFilter::POST),
        (&item.delete, "DELETE", MethodFilter::DELETE),
    ];
    let (_, method, filter) = methods.into_iter().find(|it| it.0.is_some())?;
    Some((path.clone(), method, filter))
}
