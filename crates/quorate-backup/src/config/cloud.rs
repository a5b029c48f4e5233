//! The clients of S3, Google Cloud Storage and Azure, built from variables, options and profiles.

mod check;
mod checksum;
mod profile;
mod progress;
mod transport;

use std::{sync::Arc, time::Duration};

use object_store::{
    Certificate, ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    prefix::PrefixStore,
};
use url::Url;

use self::{profile::Profile, progress::Link, transport::Transport};
use super::StoreConfig;
use crate::{
    diagnosis::{self, BAD_BUNDLE, BAD_SETTING, UNSUPPORTED_GOOGLE},
    limits::transfer::IDLE_TIMEOUT,
};

/// The settings of the AWS tools that `object_store` does not know.
const AWS_SETTINGS: [&str; 8] = [
    "aws_ca_bundle",
    "aws_config_file",
    "aws_default_profile",
    "aws_ec2_metadata_disabled",
    "aws_ec2_metadata_service_endpoint",
    "aws_profile",
    "aws_security_token",
    "aws_shared_credentials_file",
];

/// Builds the client of a store. Blocks, and makes no request.
pub(super) fn connect(url: &Url, config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, String> {
    // The HTTP client panics without a process-wide provider. An error means that there is one.
    #[allow(deprecated, reason = "iroh already builds ring")]
    let provider = rustls::crypto::ring::default_provider();
    provider.install_default().unwrap_or_default();
    let prefix = object_store::path::Path::from_url_path(url.path());
    let prefix = prefix.map_err(|error| error.to_string())?;
    // `Objects` retries for all kinds of store. The client's own retries would last for minutes.
    let no_retries = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    let mut settings = Settings::read(url.scheme(), &config.options);
    let profile = settings.is_s3().then(|| Profile::apply(&mut settings));
    check::combination(url, &settings)?;
    let transport = settings.transport(config, profile.as_ref())?;
    macro_rules! configure {
        ($builder:ty) => {{
            let builder = <$builder>::new().with_url(url.as_str());
            let mut builder = builder.with_client_options(settings.client_options()?);
            for (name, value) in &settings.pairs {
                let is_option = config.options.iter().any(|it| it.0 == *name);
                match name.parse() {
                    // The client's own read timeout would count a whole upload as silence.
                    Ok(_) if name.ends_with("read_timeout") => {}
                    Ok(key) => {
                        check::setting(name, value)?;
                        builder = builder.with_config(key, value);
                    }
                    Err(_) if !is_option || AWS_SETTINGS.contains(&name.as_str()) => {}
                    Err(_) => return Err(format!("{BAD_SETTING}: unknown option `{name}`")),
                }
            }
            let builder = builder.with_http_connector(transport);
            builder.with_retry(no_retries)
        }};
    }
    let store = match url.scheme() {
        "s3" => {
            let checksums = transport.checksums.clone();
            let mut builder = configure!(AmazonS3Builder);
            if let Some(Ok(keys)) = profile {
                builder = builder.with_credentials(Arc::new(keys));
            }
            let store = builder.build();
            if let (Ok(store), Some(checksums)) = (&store, checksums) {
                checksums.sign_with(store.credentials());
            }
            store.map(shared)
        }
        "gs" => configure!(GoogleCloudStorageBuilder).build().map(shared),
        _ => configure!(MicrosoftAzureBuilder).build().map(shared),
    };
    let store = store.map_err(|error| refusal(&error))?;
    Ok(Arc::new(PrefixStore::new(store, prefix)))
}

fn shared(store: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(store)
}

/// Describes why a client was not built. The location has been parsed, so the cause is a setting.
fn refusal(error: &object_store::Error) -> String {
    let text = describe(error);
    match text.split_once("unknown variant ") {
        // The variant is the `type` of a file of Google credentials.
        Some((_, variant)) => format!("{UNSUPPORTED_GOOGLE}: {variant}"),
        None if diagnosis::Diagnosis::of_text(&text).is_some() => text,
        None => format!("{BAD_SETTING}: {text}"),
    }
}

/// Returns an error's message with its deepest cause, which the HTTP client's messages omit.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error.to_string();
    match diagnosis::causes(error).last().map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}

/// One cloud's environment variables in lower case, and then the options, which override them.
///
/// Values are trimmed, because a secret from a file keeps its line break. An empty value counts as
/// unset, as in the AWS tools.
struct Settings {
    prefix: &'static str,
    pairs: Vec<(String, String)>,
}

impl Settings {
    fn read(scheme: &str, options: &[(String, String)]) -> Self {
        // Two clouds also have a variable without their prefix, which the others override.
        let (prefix, bare) = match scheme {
            "s3" => ("aws_", None),
            "gs" => ("google_", Some("SERVICE_ACCOUNT")),
            _ => ("azure_", Some("IDENTITY_ENDPOINT")),
        };
        let bare = bare.and_then(|it| Some((it.to_ascii_lowercase(), std::env::var(it).ok()?)));
        let upper = prefix.to_ascii_uppercase();
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.to_str().filter(|it| it.starts_with(&upper))?;
            Some((name.to_ascii_lowercase(), value.into_string().ok()?))
        });
        let mut pairs: Vec<(String, String)> = Vec::new();
        for (name, value) in bare.into_iter().chain(variables).chain(options.to_vec()) {
            match value.trim() {
                "" => pairs.retain(|it| it.0 != name),
                value => pairs.push((name, value.to_owned())),
            }
        }
        Self { prefix, pairs }
    }

    fn is_s3(&self) -> bool {
        self.prefix == "aws_"
    }

    /// Returns the setting `name`, which may also be spelled with the cloud's prefix.
    fn get(&self, name: &str) -> Option<&str> {
        let is_named = |key: &str| key.strip_prefix(self.prefix).unwrap_or(key) == name;
        Some(&self.pairs.iter().rfind(|it| is_named(&it.0))?.1)
    }

    fn is_on(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or_default().to_ascii_lowercase();
        ["true", "1", "on", "yes", "y"].contains(&value.as_str())
    }

    /// Returns true if any of these S3 settings is given, in any of its spellings.
    fn has(&self, keys: &[AmazonS3ConfigKey]) -> bool {
        let mut given = self.pairs.iter().filter_map(|it| it.0.parse().ok());
        given.any(|key| keys.contains(&key))
    }

    /// Adds a setting that all others override.
    fn add_default(&mut self, name: &str, value: Option<String>) {
        if let Some(value) = value {
            self.pairs.insert(0, (format!("aws_{name}"), value));
        }
    }

    fn client_options(&self) -> Result<ClientOptions, String> {
        // The clients would refuse an `http://` endpoint with an error that does not say why.
        let is_http = self.pairs.iter().any(|(name, value)| {
            let is_store = !name.contains("metadata") && !name.contains("msi");
            let is_endpoint = name.contains("endpoint") || name.ends_with("base_url");
            is_endpoint && is_store && value.starts_with("http://")
        });
        let mut options = ClientOptions::new().with_timeout_disabled();
        if let Some(path) = self.get("ca_bundle").filter(|_| self.is_s3()) {
            let bad = |reason: &dyn std::fmt::Display| format!("{BAD_BUNDLE} {path}: {reason}");
            let pem = std::fs::read(path).map_err(|error| bad(&error))?;
            let bundle = Certificate::from_pem_bundle(&pem).unwrap_or_default();
            if bundle.is_empty() {
                return Err(bad(&"it has no certificate in PEM format"));
            }
            let add = ClientOptions::with_root_certificate;
            options = bundle.into_iter().fold(options, add);
        }
        Ok(options.with_allow_http(is_http))
    }

    fn idle_timeout(&self) -> Result<Duration, String> {
        // A total timeout that the user has raised also allows a slow answer.
        let Some(text) = self.get("read_timeout").or_else(|| self.get("timeout")) else {
            return Ok(IDLE_TIMEOUT);
        };
        let invalid = |error| format!("{BAD_SETTING}: the timeout {text:?}: {error}");
        humantime::parse_duration(text).map_err(invalid)
    }

    fn transport(
        &self,
        config: &StoreConfig,
        profile: Option<&Result<Profile, String>>,
    ) -> Result<Transport, String> {
        let is_proxy = |name: &str| ["http_proxy", "https_proxy", "all_proxy"].contains(&name);
        let mut variables = std::env::vars_os().filter(|it| !it.1.is_empty());
        let has_proxy = variables.any(|it| is_proxy(&it.0.to_string_lossy().to_ascii_lowercase()));
        let is_direct = !has_proxy && self.get("proxy_url").is_none();
        let searched = match profile {
            Some(Err(reason)) => format!("in the AWS_* variables, and {reason}"),
            _ => format!("in the {}* variables", self.prefix.to_ascii_uppercase()),
        };
        Ok(Transport {
            link: Arc::new(Link::new(self.idle_timeout()?, is_direct)),
            notice: Arc::clone(&config.notice),
            searched: searched.into(),
            checksums: self.is_s3().then(Arc::default),
            metadata_disabled: self.is_s3() && self.is_on("ec2_metadata_disabled"),
            imdsv1_fallback: self.is_on("imdsv1_fallback"),
        })
    }
}
