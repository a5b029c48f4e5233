//! [`App`]: a program's additions to the server.

mod command_line;
mod run;

use std::{fmt, net::IpAddr, path::PathBuf, str::FromStr};

use quorate::{
    Collections, Group, GroupBuilder, Named, NetworkBuilder, StateMachine, procedure::Procedure,
};
use quorate_http::{Builder, Expose, Server};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    base::names,
    offline::OwnMachine,
    sign_in::SignIn,
    up::{Hooks, context::Context, options::Program},
};

use command_line::CommandLine;
pub use run::Error;

/// A server of one group, with everything that `quorate up` has.
///
/// The methods only describe the server. [`Self::run`] or [`Self::serve`] starts it. A method that
/// takes a closure may be called several times, and the closures then run in that order.
#[must_use = "an app does nothing until `run` or `serve` is called"]
pub struct App<M = Collections> {
    command_line: CommandLine,
    hooks: Hooks<M>,
    own_machine: fn(M) -> Option<Box<dyn OwnMachine>>,
    /// Runs in PID 1 when a child has ended. A program may await children of its own, so by default
    /// the server reaps none.
    reap_orphans: fn(),
}

/// Returns the server of `quorate up`.
pub fn quorate_up(reap_orphans: fn()) -> App {
    let mut app = App::new(names::NETWORK);
    names::UP.clone_into(&mut app.command_line.program.command);
    app.command_line.program.version = None;
    app.reap_orphans = reap_orphans;
    app
}

impl App {
    /// Describes a server of a group of collections.
    ///
    /// `name` should be that of the executable and its crate. It is the default of `--network`, and
    /// the `tracing` events of the crate with that name appear in the server's log.
    ///
    /// # Panics
    /// Unless `name` has 1 to 64 of the characters `a-z A-Z 0-9 - _ .`, and no leading dot.
    #[track_caller]
    pub fn new(name: &str) -> Self {
        let machine_name = "quorate.collections".to_owned();
        Self::of(name, machine_name, Collections, |builder, _| builder)
    }
}

impl<M: StateMachine> App<M> {
    /// As [`App::new`], for a group with the program's own state machine.
    ///
    /// The server has no routes for keys, collections or procedures then. The program's subcommands
    /// `restore` and `recover` replay the log with `machine`.
    #[track_caller]
    pub fn with_machine(name: &str, machine: M) -> Self {
        let mut app = Self::of(
            name,
            machine.name().to_owned(),
            machine,
            GroupBuilder::machine,
        );
        app.own_machine = |machine| Some(Box::new(machine));
        app
    }
}

impl<M: Send + Sync + 'static> App<M> {
    #[track_caller]
    fn of(
        name: &str,
        machine_name: String,
        machine: M,
        with_machine: fn(GroupBuilder, M) -> GroupBuilder<M>,
    ) -> Self {
        if let Err(why) = names::name(name) {
            panic!("invalid name {name:?} of an application: {why}");
        }
        let program = Program {
            version: Some(String::new()),
            command: name.to_owned(),
            network: name.to_owned(),
            machine: machine_name,
            has_banner: true,
        };
        let hooks = Hooks {
            machine,
            with_machine,
            http: Server::builder(),
            network: Box::new(|builder| builder),
            group: Vec::new(),
            setup: Vec::new(),
            tasks: Vec::new(),
        };
        Self {
            command_line: CommandLine::new(program),
            hooks,
            own_machine: |_| None,
            reap_orphans: || {},
        }
    }

    /// Declares the program's version to the group, and adds `--version`. See
    /// [`GroupBuilder::application_version`] for its effects and for the order of versions.
    pub fn version(mut self, version: &str) -> Self {
        self.command_line.version = Some(version.to_owned());
        if let Some(declared) = &mut self.command_line.program.version {
            version.clone_into(declared);
        }
        self
    }

    /// Adds the option `--NAME`, with its variable `QUORATE_UP_NAME` and its key in the file.
    /// [`Context::option`] returns the value. An option of the type `bool` is a switch.
    ///
    /// If the server has an option with this name, such as after an upgrade, the program's option
    /// wins, and the server's is called `--quorate-NAME`.
    ///
    /// # Panics
    /// Unless `name` consists of lower-case letters, digits and inner dashes. Also if it is `help`,
    /// `version` or `config`.
    #[track_caller]
    pub fn option<T>(mut self, name: &str, help: &str) -> Self
    where
        T: FromStr<Err: fmt::Display> + Clone + Send + Sync + 'static,
    {
        self.command_line.add_option::<T>(name, help);
        self
    }

    /// Sets the default of an option of the server or the program, such as `("expect", "3")`.
    ///
    /// A flag, a variable and the file all override it, also by an option that conflicts with it.
    /// An unknown name or an invalid value fails the start.
    pub fn default_option(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.command_line
            .defaults
            .insert(name.to_owned(), value.to_string());
        self
    }

    /// Leaves stdout to the program: the peer's id, addresses and ticket appear only with `--json`.
    pub fn without_banner(mut self) -> Self {
        self.command_line.program.has_banner = false;
        self
    }

    /// Calls `hook` once the group is open, and before the first request. Offer procedures here.
    ///
    /// The group may have no quorum yet, so reads and writes belong in a [task](Self::task). The
    /// hook may block.
    pub fn on_open(self, hook: impl FnOnce(&Group<M>) + Send + 'static) -> Self {
        self.on_start(|context| {
            hook(context.group());
            Ok(())
        })
    }

    /// As [`Self::on_open`], with the whole context. An error fails the start with exit code 1.
    pub fn on_start(
        mut self,
        hook: impl FnOnce(&Context<M>) -> Result<(), quorate::Error> + Send + 'static,
    ) -> Self {
        self.hooks.setup.push(Box::new(|context, listener| {
            hook(context).map(|()| listener)
        }));
        self
    }

    /// Runs a task beside the server, and drops it when the server begins to stop.
    ///
    /// An error or a panic stops the server with exit code 1, so a task should retry what an outage
    /// makes fail. The task must not block, because it may share one thread with the peer.
    pub fn task<F>(mut self, task: impl FnOnce(Context<M>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), quorate::Error>> + Send + 'static,
    {
        self.hooks
            .tasks
            .push(Box::new(|context| Box::pin(async { task(context).await })));
        self
    }

    /// Serves a collection as JSON; see [`Builder::expose`].
    pub fn expose<C: Expose>(self, named: Named<C>) -> Self {
        self.http(|builder| builder.expose(named))
    }

    /// Describes a procedure's types to clients; see [`Builder::describe`].
    #[track_caller]
    pub fn describe<A, R>(
        mut self,
        procedure: Procedure<A, R>,
        arguments: impl Serialize,
        result: impl Serialize,
    ) -> Self {
        self.hooks.http = self.hooks.http.describe(procedure, arguments, result);
        self
    }

    /// Serves the built page in `directory`, unless `--http-site` names another; see
    /// [`Builder::site`].
    pub fn site(self, directory: impl Into<PathBuf>) -> Self {
        self.http(|builder| builder.site(directory))
    }

    /// Adds a file to a page that is part of the program; see [`Builder::site_file`].
    pub fn site_file(self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.http(|builder| builder.site_file(path, content))
    }

    /// Adds a header to the page's files; see [`Builder::site_header`].
    pub fn site_header(self, name: &str, value: &str) -> Self {
        self.http(|builder| builder.site_header(name, value))
    }

    /// Lets visitors sign in at `/v1/session`. Each token without admin is then limited to 1,200
    /// writes a minute, unless the program sets [`Builder::max_token_writes`].
    pub fn sign_in(mut self, sign_in: SignIn<M>) -> Self {
        self.hooks.setup.push(Box::new(|context, listener| {
            Ok(sign_in.add_to(listener, context.clone()))
        }));
        self
    }

    /// Serves `content` at `GET path`, without a token. The start fails if
    /// [`quorate_http::Listener::with_file`] panics.
    pub fn file(mut self, path: &str, content_type: &str, content: impl Into<Vec<u8>>) -> Self {
        let (path, content_type) = (path.to_owned(), content_type.to_owned());
        let content = content.into();
        self.hooks.setup.push(Box::new(move |_, listener| {
            Ok(listener.with_file(&path, &content_type, content))
        }));
        self
    }

    /// Answers `POST path` with `handler`, **without a token**. The handler gets the context, and
    /// then the arguments of [`quorate_http::Listener::with_public_route`], whose rules apply.
    pub fn public_route<A, R, F>(
        mut self,
        path: &str,
        handler: impl Fn(Context<M>, A, Option<IpAddr>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + Send,
        R: Serialize,
        F: Future<Output = Result<R, String>> + Send,
    {
        let path = path.to_owned();
        self.hooks.setup.push(Box::new(move |context, listener| {
            let context = context.clone();
            let handler = move |arguments, client| handler(context.clone(), arguments, client);
            Ok(listener.with_public_route(&path, handler))
        }));
        self
    }

    /// Changes a setting of the HTTP server that has no option, such as
    /// [`Builder::max_token_writes`]. For the others, use [`Self::default_option`].
    pub fn http(mut self, tune: impl FnOnce(Builder) -> Builder) -> Self {
        self.hooks.http = tune(self.hooks.http);
        self
    }

    /// Changes a setting of the peer that has no option, such as [`NetworkBuilder::timeout`].
    pub fn network(
        mut self,
        tune: impl Fn(NetworkBuilder) -> NetworkBuilder + Send + Sync + 'static,
    ) -> Self {
        let earlier = self.hooks.network;
        self.hooks.network = Box::new(move |builder| tune(earlier(builder)));
        self
    }

    /// Changes a setting of the group that has no option, such as [`GroupBuilder::log_retention`].
    pub fn group(
        mut self,
        tune: impl FnOnce(GroupBuilder<M>) -> GroupBuilder<M> + Send + 'static,
    ) -> Self {
        self.hooks.group.push(Box::new(tune));
        self
    }
}

impl<M> fmt::Debug for App<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.command_line.program.command;
        f.debug_struct("App")
            .field("name", name)
            .finish_non_exhaustive()
    }
}
