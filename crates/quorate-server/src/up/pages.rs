//! The options of `quorate up` for web pages.

use std::{net::SocketAddr, path::PathBuf};

use clap::Args;
use quorate::Group;
use quorate_http::{
    Builder,
    unstable::{with_lan_name, with_site_headers},
};

use super::{UpArgs, private_paths};
use crate::base::outcome::Failure;

/// The options that serve a page, and that keep its link working.
#[derive(Debug, Args)]
pub(crate) struct PageOptions {
    /// Serve the built page in this directory, such as Vite's dist, without a token.
    ///
    /// Its index.html also answers deep links. Dotfiles are left out. A new build needs no restart.
    #[arg(long, value_name = "DIR")]
    http_site: Option<PathBuf>,
    /// Add this header to the site's files, such as 'Cache-Control: max-age=600'. Can be repeated.
    #[arg(long, value_name = "HEADER", value_parser = parse_header)]
    http_site_header: Vec<(String, String)>,
    /// The URL at which pages reach this peer after a failover, such as that of its proxy.
    ///
    /// [default: the address of --http]
    #[arg(long, value_name = "URL")]
    http_advertise: Option<String>,
    /// Answer for NAME.local on the local network, through mDNS, so that one link reaches any
    /// running member. Give all members this option, and the same port in --http.
    #[arg(long, value_name = "NAME", value_parser = parse_lan_name)]
    lan_name: Option<String>,
}

fn parse_header(text: &str) -> Result<(String, String), String> {
    // A variable or a manifest keeps the quotes that a shell would have removed.
    let text = text.trim();
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    let text = inside('\'').or(inside('"')).unwrap_or(text);
    let (name, value) = text.split_once(':').ok_or("expected 'NAME: VALUE'")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Returns the name with its domain.
fn parse_lan_name(text: &str) -> Result<String, String> {
    let text = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let label = text.strip_suffix(".local").unwrap_or(&text);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_label = (1..=63).contains(&label.len()) && label.trim_matches('-') == label;
    if !is_label || !label.bytes().all(is_plain) {
        return Err("expected up to 63 letters, digits and inner hyphens, such as chat".to_owned());
    }
    Ok(format!("{label}.local"))
}

/// Checks the options, and adds them to `http`.
pub(super) fn apply(args: &UpArgs, mut http: Builder) -> Result<Builder, Failure> {
    let options = &args.pages;
    if options.lan_name.is_some() {
        check_lan_name(args.http)?;
    }
    if let Some(directory) = &options.http_site {
        http = http.site(directory);
    }
    http = with_site_headers(http, &options.http_site_header);
    http = with_lan_name(http, options.lan_name.clone());
    if let Some(url) = &options.http_advertise {
        http = http.advertise(url);
    }
    private_paths::guard(args, http)
}

fn check_lan_name(http: SocketAddr) -> Result<(), Failure> {
    if !cfg!(feature = "mdns") {
        return Err(Failure::usage(
            "this program was built without support for --lan-name",
            "build it with `--features mdns`",
        ));
    }
    let is_usable = http.ip().is_unspecified() || (http.is_ipv4() && !http.ip().is_loopback());
    if !is_usable || http.port() == 0 {
        return Err(Failure::usage(
            format!("--lan-name needs a fixed port on the LAN's IPv4, but --http is {http}"),
            "give every member the same port, such as --http :8080",
        ));
    }
    Ok(())
}

impl PageOptions {
    /// Returns the task that answers for `--lan-name`, if there is that option.
    pub(super) fn answer_for_name(
        &self,
        group: &Group<()>,
        http: SocketAddr,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let name = self.lan_name.clone()?;
        Some(quorate::unstable::answer_for_name(
            group.clone(),
            name,
            http,
        ))
    }
}
