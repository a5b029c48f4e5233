//! The checks of a cloud store's settings.
//!
//! `object_store` builds its URLs and headers from the settings as they are, and panics at the
//! first request if one is invalid. A setting may be a secret, so no error repeats a value.

use std::{env, fs, ops::RangeInclusive};

use url::Url;

use super::Settings;
use crate::{
    diagnosis::BAD_SETTING,
    limits::transfer::{LONGEST_TIMEOUT, SETTING_BYTES},
};

/// The sizes that HTTP/2 allows.
const FRAME_BYTES: RangeInclusive<u32> = 1 << 14..=(1 << 24) - 1;

/// Checks one setting of any cloud. `name` is in lower case.
pub(super) fn setting(name: &str, value: &str) -> Result<(), String> {
    let is = |suffixes: &[&str]| suffixes.iter().any(|it| name.ends_with(it));
    let checked = if is(&["service_account_key"]) {
        service_account(value)
    } else if is(&["proxy_ca_certificate"]) {
        Ok(())
    } else {
        line(value).and_then(|()| match () {
            () if is(&["use_fabric_endpoint", "proxy_url"]) => Ok(()),
            () if name.contains("endpoint") || is(&["_url", "full_uri", "authority_host"]) => {
                url(value)
            }
            () if is(&["relative_uri"]) && !value.starts_with('/') => {
                Err("it does not start with /".to_owned())
            }
            () if is(&["relative_uri", "tenant_id", "authority_id"]) => path_part(value),
            () if is(&["account_name"]) => host_part(value),
            () if is(&["timeout", "interval"]) => duration(value),
            () if is(&["max_frame_size"]) => frame_size(value),
            () if is(&["authorization_token_file"]) => file(value, line),
            () if is(&["service_account", "service_account_path"]) => file(value, service_account),
            () => Ok(()),
        })
    };
    named(&name.to_ascii_uppercase(), checked)
}

/// Checks the values whose use depends on other settings, and the variables that `object_store`
/// reads by itself.
pub(super) fn combination(location: &Url, settings: &Settings) -> Result<(), String> {
    let bucket = location.host_str().unwrap_or_default();
    let has = |names: &[&str]| names.iter().any(|it| settings.get(it).is_some());
    let variable = |name: &str, check: fn(&str) -> Result<(), String>| {
        env::var(name).map_or(Ok(()), |value| named(name, check(&value)))
    };
    line(location.as_str()).map_err(|why| format!("the URL is invalid: {why}"))?;
    match location.scheme() {
        "s3" => {
            let is_amazon = !has(&["endpoint", "endpoint_url", "endpoint_url_s3"]);
            let is_express = settings.is_on("s3_express");
            let is_host = is_express || is_amazon && settings.is_on("virtual_hosted_style_request");
            let check = if is_host { host_part } else { path_part };
            check(bucket).map_err(|why| format!("the bucket's name is invalid: {why}"))?;
            match settings.get("region").or(settings.get("default_region")) {
                Some(region) if is_amazon || is_express || has(&["web_identity_token_file"]) => {
                    named("AWS_REGION", host_part(region))
                }
                _ => Ok(()),
            }
        }
        "gs" if has(&["service_account", "application_credentials"]) => Ok(()),
        "gs" => ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"]
            .into_iter()
            .try_for_each(|name| variable(name, |host| url(&format!("http://{host}/")))),
        _ if settings.is_on("storage_use_emulator") || settings.is_on("use_emulator") => {
            variable("AZURITE_BLOB_STORAGE_URL", url)
        }
        _ => variable("IDENTITY_HEADER", line),
    }
}

/// Checks a value that may become a header.
pub(super) fn line(value: &str) -> Result<(), String> {
    match value.len() {
        _ if value.contains(char::is_control) => {
            Err("it has a line break or another control character".to_owned())
        }
        bytes if bytes > SETTING_BYTES => {
            Err(format!("it has {bytes} bytes (limit: {SETTING_BYTES})"))
        }
        _ => Ok(()),
    }
}

fn named(name: &str, checked: Result<(), String>) -> Result<(), String> {
    checked.map_err(|why| format!("{BAD_SETTING} {name}: {why}"))
}

/// A request passes through both parsers, and each accepts texts that the other refuses.
fn url(value: &str) -> Result<(), String> {
    let is_web = |it: Url| matches!(it.scheme(), "http" | "https");
    let has_host = |it: http::Uri| it.scheme().is_some() && it.host().is_some();
    line(value)?;
    match value.parse().is_ok_and(is_web) && value.parse().is_ok_and(has_host) {
        true => Ok(()),
        false => Err("expected a URL such as https://HOST or http://HOST:PORT".to_owned()),
    }
}

fn host_part(value: &str) -> Result<(), String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    match value.chars().all(is_plain) && url(&format!("https://{value}.example")).is_ok() {
        true => Ok(()),
        false => Err("it cannot be part of a host name".to_owned()),
    }
}

fn path_part(value: &str) -> Result<(), String> {
    url(&format!("https://example/{value}")).map_err(|_| "it cannot be part of a URL".to_owned())
}

fn duration(value: &str) -> Result<(), String> {
    match humantime::parse_duration(value) {
        Ok(time) if time <= LONGEST_TIMEOUT => Ok(()),
        _ => Err("expected a duration of at most 100 years, such as 30s or 2m".to_owned()),
    }
}

fn frame_size(value: &str) -> Result<(), String> {
    let (least, most) = FRAME_BYTES.into_inner();
    match value.parse().is_ok_and(|it: u32| FRAME_BYTES.contains(&it)) {
        true => Ok(()),
        false => Err(format!("expected a number from {least} to {most}")),
    }
}

/// Checks the endpoint that a key may name. `object_store` reports the key's other faults.
fn service_account(json: &str) -> Result<(), String> {
    let key: serde_json::Value = serde_json::from_str(json).unwrap_or_default();
    let checked = key["gcs_base_url"].as_str().map_or(Ok(()), url);
    checked.map_err(|why| format!("gcs_base_url: {why}"))
}

/// Checks a file's text. `object_store` reports a file that cannot be read, and a pipe can be read
/// only once.
fn file(path: &str, check: fn(&str) -> Result<(), String>) -> Result<(), String> {
    let is_file = fs::metadata(path).is_ok_and(|it| it.is_file());
    match is_file.then(|| fs::read_to_string(path)) {
        Some(Ok(text)) => check(&text).map_err(|why| format!("in its file, {why}")),
        _ => Ok(()),
    }
}
