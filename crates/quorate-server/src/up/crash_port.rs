//! The option `--crash-port`.

use quorate::NetworkBuilder;

/// The TCP port of crash detection, where 0 is any free one, or `None` for no crash detection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CrashPort(Option<u16>);

impl CrashPort {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let port = match text.trim().to_ascii_lowercase().as_str() {
            "auto" => Some(0),
            "off" | "none" | "never" | "no" | "false" => None,
            number => Some(number.trim_start_matches(':').parse().map_err(
                |_| "give a port such as 7001, `auto` or `off`; the address is that of --listen",
            )?),
        };
        Ok(Self(port))
    }

    pub(super) fn apply(self, builder: NetworkBuilder) -> NetworkBuilder {
        match self.0 {
            Some(port) => builder.crash_port(port),
            None => builder.without_crash_detection(),
        }
    }
}
