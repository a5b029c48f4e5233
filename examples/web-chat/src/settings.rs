//! The command line, and the settings that a peer keeps for its next start.

use std::{
    ffi::OsString,
    fmt::Display,
    fs,
    io::{ErrorKind, Write as _},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    str::FromStr,
};

use anyhow::{Context as _, Result, ensure};
use blake3::Hash;
use quorate::Ticket;
use quorate_server::App;

/// Runs one peer of the chat. A restart needs only the directory.
#[derive(clap::Parser)]
pub(super) struct Settings {
    /// The directory for this peer's data
    directory: PathBuf,
    /// Join the chat that printed this ticket
    #[arg(long, value_name = "TICKET")]
    join: Option<Ticket>,
    /// The address at which browsers reach this peer [default: a free port of 127.0.0.1]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Options of the server, such as --backup URL; `-- --help` lists them
    #[arg(last = true)]
    server_options: Vec<OsString>,
}

impl Settings {
    /// Returns the app with this peer's defaults, and its options.
    pub(super) fn configure(&self, app: App) -> Result<(App, Vec<OsString>)> {
        let address = self.address()?;
        // A peer that listens on every interface follows a change of the machine's address.
        let peers_address = if address.ip().is_loopback() {
            SocketAddr::new(address.ip(), 0)
        } else {
            SocketAddr::from(([0_u16; 8], 0))
        };
        let mut app = app
            .default_option("listen", peers_address)
            .default_option("log-level", "warn");
        if self.lan_port()?.is_some() {
            app = app.default_option("lan-name", "chat");
        }
        let mut options = vec![format!("--http={address}").into()];
        for (flag, name) in [
            ("--data-dir", "data"),
            ("--key-file", "secret"),
            ("--http-token-file", "admin-token"),
        ] {
            options.extend([flag.into(), self.directory.join(name).into()]);
        }
        options.extend(
            self.ticket()?
                .map(|ticket| format!("--peer={ticket}").into()),
        );
        options.extend_from_slice(&self.server_options);
        Ok((app, options))
    }

    pub(super) fn address(&self) -> Result<SocketAddr> {
        let address = self.listen.or(self.load("address")?);
        let address = address.unwrap_or(([127, 0, 0, 1], 0).into());
        ensure!(
            !address.ip().is_unspecified(),
            "browsers cannot connect to {address}; give --listen one address of this machine"
        );
        Ok(address)
    }

    /// Returns the port, if this peer can answer for `chat.local`.
    pub(super) fn lan_port(&self) -> Result<Option<u16>> {
        let address = self.address()?;
        let is_on_lan = matches!(address.ip(), IpAddr::V4(ip) if ip.is_private());
        Ok(Some(address.port()).filter(|port| is_on_lan && *port != 0))
    }

    /// Returns the ticket to join with. The chat's first peer has none.
    pub(super) fn ticket(&self) -> Result<Option<Ticket>> {
        Ok(self.join.clone().or(self.load("ticket")?))
    }

    /// Returns the chat's secret, which the first peer creates and a ticket passes on.
    pub(super) fn secret(&self) -> Result<[u8; 32]> {
        let saved = self.load::<Hash>("secret")?.map(<[u8; 32]>::from);
        let mut secret = saved.unwrap_or_default();
        if let Some(ticket) = self.ticket()? {
            ensure!(
                saved.is_none_or(|saved| saved == ticket.secret),
                "{} belongs to another chat; choose a new directory",
                self.directory.display()
            );
            secret = ticket.secret;
            self.save("ticket", ticket)?;
        } else if saved.is_none() {
            getrandom::fill(&mut secret)?;
        }
        self.save("secret", Hash::from(secret))?;
        Ok(secret)
    }

    /// Replaces a file atomically. On Unix, only its owner can read it.
    pub(super) fn save(&self, name: &str, value: impl Display) -> Result<()> {
        fs::create_dir_all(&self.directory)
            .with_context(|| format!("cannot create {}", self.directory.display()))?;
        let mut file = tempfile::NamedTempFile::new_in(&self.directory)?;
        writeln!(file, "{value}")?;
        file.as_file().sync_all()?;
        file.persist(self.directory.join(name))?;
        Ok(())
    }

    fn load<T: FromStr<Err: Into<anyhow::Error>>>(&self, name: &str) -> Result<Option<T>> {
        let path = self.directory.join(name);
        let value = match fs::read_to_string(&path) {
            Ok(text) => text.trim().parse().map(Some).map_err(Into::into),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        };
        value.with_context(|| format!("cannot read {}", path.display()))
    }
}
