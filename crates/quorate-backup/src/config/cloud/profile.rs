//! The profile in the files of the AWS tools: its access key, region, endpoint and CA bundle.
//!
//! Variables and options override the profile. A profile without a usable key is not an error,
//! because the machine may have a role. Its problem is part of the notice and of a later error.
//!
//! Rejected alternative: `aws-config` also handles SSO and assumed roles, but brings the runtime of
//! the AWS SDK into every build.

use std::{
    collections::HashMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use configparser::ini::Ini;
use object_store::{
    CredentialProvider,
    aws::{AmazonS3ConfigKey as Key, AwsCredential},
};

use super::{Settings, check};
use crate::{
    diagnosis::{NO_CREDENTIALS, UNSUPPORTED_PROFILE},
    task::blocking,
};

/// The keys that make a profile get its credentials in another way than from an access key.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("role_arn", "an assumed role"),
    ("sso_session", "SSO"),
    ("sso_start_url", "SSO"),
    ("login_session", "a console login"),
];

type Values = HashMap<String, String>;

/// The place of a profile. It reads the access key for each request, because tools rotate it.
#[derive(Clone, Debug)]
pub(super) struct Profile {
    name: String,
    config: PathBuf,
    credentials: PathBuf,
}

impl Profile {
    /// Adds the profile's settings as defaults. Returns the profile if its access key is to be
    /// used, and otherwise the reason.
    pub(super) fn apply(settings: &mut Settings) -> Result<Self, String> {
        let metadata = settings.get("ec2_metadata_service_endpoint");
        let metadata = metadata.map(|it| it.trim_end_matches('/').to_owned());
        settings.add_default("metadata_endpoint", metadata);
        let token = settings.get("security_token").map(str::to_owned);
        settings.add_default("session_token", token);
        let profile = Self::locate(settings);
        let values = profile.read()?;
        let value = |name: &str| values.get(name).cloned();
        if !settings.has(&[Key::Region, Key::DefaultRegion]) {
            settings.add_default("region", value("region"));
        }
        if !settings.has(&[Key::Endpoint, Key::S3Endpoint]) {
            settings.add_default("endpoint", value("endpoint_url"));
        }
        settings.add_default("ca_bundle", value("ca_bundle"));
        if settings.has(&[
            Key::AccessKeyId,
            Key::SecretAccessKey,
            Key::WebIdentityTokenFile,
        ]) {
            return Err("they override the profile".to_owned());
        }
        if values.contains_key("web_identity_token_file") {
            for name in ["web_identity_token_file", "role_arn", "role_session_name"] {
                settings.add_default(name, value(name));
            }
        }
        profile.key(&values).map(|_| profile)
    }

    fn locate(settings: &Settings) -> Self {
        let home = std::env::home_dir().unwrap_or_else(|| "~".into());
        let file = |setting, default| {
            let path = settings.get(setting).unwrap_or(default);
            path.strip_prefix("~/")
                .map_or(path.into(), |it| home.join(it))
        };
        let name = settings.get("profile").or(settings.get("default_profile"));
        Self {
            name: name.unwrap_or("default").to_owned(),
            config: file("config_file", "~/.aws/config"),
            credentials: file("shared_credentials_file", "~/.aws/credentials"),
        }
    }

    /// Returns the profile's values from both files. A missing profile has none.
    fn read(&self) -> Result<Values, String> {
        let (mut config, mut credentials) = (sections(&self.config)?, sections(&self.credentials)?);
        let found = [
            config.remove(&self.name).filter(|_| self.name == "default"),
            section(&config, "profile", &self.name).cloned(),
            credentials.remove(&self.name),
        ];
        let mut values: Values = found.into_iter().flatten().flatten().collect();
        let services = values.get("services");
        let services = services.and_then(|name| section(&config, "services", name));
        let s3 = services.and_then(|it| it.get("s3")).into_iter();
        let mut nested = s3.flat_map(|it| it.lines().filter_map(|line| line.split_once('=')));
        if let Some((_, url)) = nested.find(|it| it.0.trim() == "endpoint_url") {
            values.insert("endpoint_url".to_owned(), url.trim().to_owned());
        }
        Ok(values)
    }

    fn key(&self, values: &Values) -> Result<AwsCredential, String> {
        let name = &self.name;
        let unsupported = |kind| format!("the profile {name:?} uses {kind}, {UNSUPPORTED_PROFILE}");
        if let Some((_, kind)) = UNSUPPORTED.iter().find(|it| values.contains_key(it.0)) {
            return Err(unsupported(*kind));
        }
        for key in [
            "aws_access_key_id",
            "aws_session_token",
            "aws_security_token",
        ] {
            // An indented line continues the value before it.
            let checked = values.get(key).map_or(Ok(()), |it| check::line(it));
            checked.map_err(|why| format!("the profile {name:?} has an invalid {key}: {why}"))?;
        }
        let value = |name: &str| values.get(name).cloned();
        match (value("aws_access_key_id"), value("aws_secret_access_key")) {
            (Some(key_id), Some(secret_key)) => Ok(AwsCredential {
                key_id,
                secret_key,
                token: value("aws_session_token").or(value("aws_security_token")),
            }),
            _ if values.contains_key("credential_process") => {
                Err(unsupported("credential_process"))
            }
            _ => Err(format!(
                "neither {} nor {} has a profile {name:?} with an access key",
                self.credentials.display(),
                self.config.display()
            )),
        }
    }
}

#[async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let profile = self.clone();
        let key = blocking(move || profile.key(&profile.read()?)).await;
        key.map(Arc::new)
            .map_err(|reason| object_store::Error::Generic {
                store: "S3",
                source: format!("{NO_CREDENTIALS}: {reason}").into(),
            })
    }
}

/// Returns the section `[KIND NAME]`. The AWS tools quote a name that has a space.
fn section<'a>(config: &'a HashMap<String, Values>, kind: &str, name: &str) -> Option<&'a Values> {
    let spellings = [name.to_owned(), format!("'{name}'"), format!("\"{name}\"")];
    spellings.iter().find_map(|spelling| {
        config.iter().find_map(|(header, values)| {
            let (first, rest) = header.split_once(char::is_whitespace)?;
            (first == kind && rest.trim() == spelling).then_some(values)
        })
    })
}

/// Reads the sections of a file. A missing file has none.
fn sections(path: &Path) -> Result<HashMap<String, Values>, String> {
    let unreadable = |reason: String| format!("{} cannot be read: {reason}", path.display());
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        other => other.map_err(|error| unreadable(error.to_string()))?,
    };
    let mut format = Ini::new_cs().defaults();
    // A secret may contain a comment character, and indented lines are nested settings.
    (format.enable_inline_comments, format.multiline) = (false, true);
    let sections = Ini::new_from_defaults(format)
        .read(text)
        .map_err(unreadable)?;
    let sections = sections.into_iter().map(|(name, values)| {
        let values = values.into_iter().filter_map(|(key, value)| {
            Some((key.to_ascii_lowercase(), value.filter(|it| !it.is_empty())?))
        });
        (name, values.collect())
    });
    Ok(sections.collect())
}
