//! The rule that a site, which needs no token, contains no path that the peer reads or writes.
//!
//! The paths of the options follow from the parser's definitions, so a new option needs no code
//! here. A test fails for an option whose definition does not say whether it takes a path.
//!
//! Rejected alternative: leaving those files out of the site. A copy that an editor or a log
//! rotation makes beside such a file would still be served.

use std::{
    any::TypeId,
    env,
    ffi::OsStr,
    path::{Component, Path, PathBuf},
};

use clap::{Arg, ArgMatches, Command};
use quorate::{backup::store::StoreConfig, platform::rendezvous_root};
use quorate_env::unstable::is_simulated;
use quorate_http::{
    Builder,
    unstable::{SiteGuard, is_private, private_files, site_directory, with_site_guard},
};

use super::{UpArgs, context::own_option_id, default_dir};
use crate::base::{
    outcome::Failure,
    output::log::{Level, event},
    secret_file::default_key_path,
};

/// The one option whose path is meant to be public.
const SITE: &str = "http_site";

/// The beginnings of the variables from which a backup takes its credentials, or their files.
const CLOUD_VARIABLES: [&str; 4] = ["AWS_", "AZURE_", "GOOGLE_", "SERVICE_ACCOUNT"];

/// The directories in the user's home from which a backup takes its credentials.
const CLOUD_DIRECTORIES: [&str; 2] = [".aws", ".config/gcloud"];

/// The dangling links that one path may pass, which ends a cycle. Linux has the same limit.
const LINKS: u32 = 40;

const HINT: &str = "move it out of the site, or serve only the page's build, such as dist";

/// A file or a directory that the site must not contain.
#[derive(Clone, Debug)]
pub(crate) struct PrivatePath {
    /// The flag or the variable that names the path, or what the path is for.
    label: String,
    path: PathBuf,
}

/// The paths that the options name, whether by a flag, a variable, the file or a default.
#[derive(Debug, Default)]
pub(crate) struct OptionPaths {
    of_server: Vec<PrivatePath>,
    /// Only the program knows whether these are private. One may name a directory of uploads.
    of_program: Vec<PrivatePath>,
}

impl OptionPaths {
    pub(crate) fn new(command: &Command, matches: &ArgMatches) -> Self {
        let mut paths = Self::default();
        for option in command.get_arguments() {
            let (id, name) = (option.get_id(), option.get_long().unwrap_or_default());
            let list = match id.as_str() {
                SITE => continue,
                id if id == own_option_id(name) => &mut paths.of_program,
                _ => &mut paths.of_server,
            };
            let values = matches.get_raw(id.as_str()).into_iter().flatten();
            let named = values.filter_map(|value| path_in(option, value));
            list.extend(named.map(|path| PrivatePath::new(format!("--{name}"), path)));
        }
        paths
    }
}

/// The paths that no version of the site may contain.
#[derive(Debug)]
struct Guard(Vec<PrivatePath>);

impl Guard {
    fn exposure(&self, site: &Path) -> Option<String> {
        self.0.iter().find_map(|private| private.exposure(site))
    }
}

impl SiteGuard for Guard {
    fn objection(&self, root: &Path) -> Option<(String, String)> {
        Some((self.exposure(root)?, HINT.to_owned()))
    }
}

/// Refuses a site that contains one of the peer's own paths, now and whenever it changes.
pub(super) fn guard(args: &UpArgs, http: Builder) -> Result<Builder, Failure> {
    let Some(site) = site_directory(&http) else {
        return Ok(http);
    };
    let mut paths = args.paths.of_server.clone();
    paths.extend(defaults(args)?);
    paths.extend(private_files(&http).map(|(label, path)| PrivatePath::new(label, path)));
    let guard = Guard(paths);
    // A deployment changes a link while the peer runs, so its target must not prevent a restart.
    let is_link = site.components().as_path().is_symlink();
    // The listener reports a missing directory, and refuses the target of such a link.
    if let Ok(site) = site.canonicalize() {
        if let Some(problem) = guard.exposure(&site).filter(|_| !is_link) {
            return Err(Failure::usage(problem, HINT));
        }
        let of_program = args.paths.of_program.iter();
        for warning in of_program.filter_map(|private| private.exposure(&site)) {
            event(Level::Warn, &warning);
        }
    }
    Ok(with_site_guard(http, guard))
}

/// Returns the path that `value` names, going by the option's type and its placeholder in the help.
fn path_in(option: &Arg, value: &OsStr) -> Option<PathBuf> {
    if option.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        return Some(value.into());
    }
    let text = value.to_str()?.trim();
    placeholders(option).find_map(|placeholder| match placeholder {
        "FILE" | "DIR" => Some(value.into()),
        "@FILE" => text.strip_prefix('@').map(PathBuf::from),
        // A store's URL may stand for a directory.
        "URL" => {
            let store = StoreConfig::parse(text).ok()?;
            let is_keyword = placeholders(option).any(|keyword| keyword == text);
            (!store.is_remote() && !is_keyword).then(|| store.location().into())
        }
        _ => None,
    })
}

/// Returns the alternatives in a placeholder such as `TICKET|@FILE`.
fn placeholders(option: &Arg) -> impl Iterator<Item = &str> {
    let names = option.get_value_names().unwrap_or_default();
    names.iter().flat_map(|name| name.as_str().split('|'))
}

/// Returns the paths that no option names. Each counts even if this peer's options replace it,
/// because the user's other peers keep their secrets there.
fn defaults(args: &UpArgs) -> Result<Vec<PrivatePath>, Failure> {
    if is_simulated() {
        return Ok(Vec::new());
    }
    let mut paths = Vec::new();
    let mut add = |purpose: &str, path: Option<PathBuf>| {
        let labelled = |path: PathBuf| PrivatePath::new(format!("{purpose} {path:?}"), path);
        paths.extend(path.map(labelled));
    };
    let (network, home) = (args.network()?, env::home_dir());
    let in_home = |rest: &Path| home.as_ref().map(|home| home.join(rest));
    let data = default_dir::of_group(&network, &args.group).ok();
    add("the default data directory", data);
    add("the default key file", default_key_path(&network));
    add("the rendezvous directory", Some(rendezvous_root()));
    for directory in CLOUD_DIRECTORIES {
        add("the directory of credentials", in_home(directory.as_ref()));
    }
    for (name, value) in env::vars_os() {
        let name = name.to_string_lossy();
        if CLOUD_VARIABLES.iter().any(|start| name.starts_with(start)) {
            let path = PathBuf::from(value.to_string_lossy().trim());
            let path = path.strip_prefix("~").map_or(Some(path.clone()), in_home);
            // Most of these variables hold no path.
            add(&format!("the {name}"), path.filter(|path| path.is_file()));
        }
    }
    Ok(paths)
}

impl PrivatePath {
    fn new(label: impl Into<String>, path: impl Into<PathBuf>) -> Self {
        Self {
            label: label.into(),
            path: path.into(),
        }
    }

    fn exposure(&self, site: &Path) -> Option<String> {
        let (label, shown) = (&self.label, site.display());
        let text = || format!("{label} is inside the site {shown}, which anybody can read");
        self.is_inside(site).then(text)
    }

    /// Returns true if the path is in a part of the canonical `site` that is served.
    ///
    /// A link counts at its target and at its own place. A tool may replace the link with a file,
    /// and a rescue writes beside the data directory's name.
    fn is_inside(&self, site: &Path) -> bool {
        let Ok(path) = std::path::absolute(&self.path) else {
            return false;
        };
        let own_place = path.parent().zip(path.file_name());
        let own_place = own_place.map(|(parent, name)| resolve(parent, LINKS).join(name));
        let is_hidden = |segment: &OsStr| is_private(&segment.to_string_lossy());
        let is_served = |place: PathBuf| {
            let inside = place.strip_prefix(site);
            inside.is_ok_and(|inside| !inside.iter().any(is_hidden))
        };
        is_served(resolve(&path, LINKS)) || own_place.is_some_and(is_served)
    }
}

/// Resolves the links and the `..` in an absolute path that may not exist yet.
fn resolve(path: &Path, links_left: u32) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            resolved.pop();
            continue;
        }
        let next = resolved.join(component);
        resolved = match (next.canonicalize(), next.read_link()) {
            (Ok(existing), _) => existing,
            (_, Ok(target)) if links_left > 0 => resolve(&resolved.join(target), links_left - 1),
            _ => next,
        };
    }
    resolved
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;

    /// The placeholders of values that are never a path. Do not add one that can be: use `FILE`,
    /// `DIR` or `@FILE` for that.
    const NO_PATH: &str = "ADDRESS DURATION FORMAT HEADER HOST:PORT INVITATION KEY=VALUE LEVEL \
        MODE N NAME ORIGIN POLICY PORT PROFILE RELEASE SIZE TICKET default dht dns off";

    #[test]
    fn every_option_either_takes_no_path_or_has_its_path_checked() {
        let command = UpArgs::augment_args(Command::new("up"));
        let mut checked = Vec::new();
        let options = command.get_arguments();
        for option in options.filter(|option| option.get_action().takes_values()) {
            let name = option.get_long().unwrap();
            let is_no_path = |word: &str| NO_PATH.split(' ').any(|known| known == word);
            assert!(placeholders(option).next().is_some(), "--{name}");
            for placeholder in placeholders(option).filter(|word| !is_no_path(word)) {
                let value = if placeholder.starts_with('@') {
                    "@a/b"
                } else {
                    "a/b"
                };
                let is_known = ["FILE", "DIR", "@FILE", "URL"].contains(&placeholder);
                assert!(
                    is_known,
                    "can the {placeholder} of --{name} be a path? See NO_PATH"
                );
                assert_eq!(
                    path_in(option, value.as_ref()),
                    Some("a/b".into()),
                    "--{name}"
                );
                checked.push(name);
            }
        }
        for name in ["config", "peer", "backup"] {
            assert!(checked.contains(&name), "{checked:?}");
        }
    }

    #[test]
    fn the_paths_of_a_programs_options_are_kept_apart_and_the_site_is_left_out() {
        let own = Arg::new(own_option_id("uploads")).long("uploads");
        let own = own.value_parser(clap::value_parser!(PathBuf));
        let command = UpArgs::augment_args(Command::new("up")).arg(own);
        let line = "up --uploads=a --http-site=b --peer=@c --peer=d:1 --backup=s3://e \
                    --relay=default --name=f";
        let matches = command.clone().get_matches_from(line.split(' '));
        let paths = OptionPaths::new(&command, &matches);
        let shown = |list: Vec<PrivatePath>| {
            let show =
                |private: PrivatePath| format!("{} {}", private.label, private.path.display());
            Vec::from_iter(list.into_iter().map(show))
        };
        assert_eq!(shown(paths.of_program), ["--uploads a"]);
        assert_eq!(shown(paths.of_server), ["--peer c"]);
    }

    #[test]
    #[cfg(unix)]
    fn a_path_is_inside_by_any_route_unless_it_is_hidden() {
        let root = tempfile::tempdir().unwrap();
        let site = root.path().canonicalize().unwrap().join("site");
        std::fs::create_dir(&site).unwrap();
        for (link, target) in [
            ("alias", "site"),
            ("dangling", "site/log"),
            ("site/out", "../outside"),
            ("cycle", "cycle"),
        ] {
            std::os::unix::fs::symlink(target, root.path().join(link)).unwrap();
        }
        let is_inside = |path| PrivatePath::new("", root.path().join(path)).is_inside(&site);
        for path in [
            "site",
            "alias/a/b",
            "dangling",
            "site/out",
            "a/../site/b",
            "site/.a/../b",
        ] {
            assert!(is_inside(path), "{path}");
        }
        for path in ["", "site2", "site/.a/b", "site/../a", "site/out/a", "cycle"] {
            assert!(!is_inside(path), "{path}");
        }
    }

    #[test]
    fn a_file_that_the_programs_code_names_is_refused() {
        let site = tempfile::tempdir().unwrap();
        let command = UpArgs::augment_args(Command::new("up"));
        let matches = command.get_matches_from(["up", "--network=test"]);
        let args = <UpArgs as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
        let http = || quorate_http::Server::builder().site(site.path());
        let file = site.path().join("file");
        assert!(guard(&args, http()).is_ok());
        for (http, label) in [
            (http().audit_log(&file), "the audit log"),
            (http().tls("/cert", &file), "the key file"),
        ] {
            let message = guard(&args, http).unwrap_err().message;
            assert!(message.starts_with(label), "{message}");
        }
    }
}
