//! PEM files with certificates and private keys.
//!
//! No error repeats a file's content, because the file may hold a private key.

use std::{fs::File, io::Read as _, path::Path};

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{Error, PemObject as _},
};

use crate::{
    encoding::without_bom,
    failure::{Code, Failure},
    limits::PEM_FILE,
};

/// The server name with which a local client asks for the certificate that the peer started with.
///
/// Publishing a renewed certificate's fingerprint instead would lock out the clients that have
/// read the old one, and a running `quorate lock` would lose its lock.
pub const PINNED_NAME: &str = "pinned.quorate.invalid";

const DAMAGED: &str = "is not valid PEM: a section is damaged or cut short";

/// Reads at least one certificate from the file that `flag` names.
pub fn certificates(flag: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let text = read(flag, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let problem = match found {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) if text.contains("PRIVATE KEY-----") => "holds a private key, but no certificate",
        Ok(_) => "holds no PEM certificate",
        Err(_) => DAMAGED,
    };
    let hint = "name a file with a `BEGIN CERTIFICATE` section; to convert DER, run `openssl x509 \
        -inform der -in FILE`";
    Err(invalid(flag, path, problem, hint))
}

/// Reads the first private key from the file that `flag` names.
pub fn private_key(flag: &str, path: &Path) -> Result<PrivateKeyDer<'static>, Failure> {
    let text = read(flag, path)?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        let hint = "remove the passphrase with `openssl pkey -in FILE -out NEW`";
        return Err(invalid(flag, path, "holds an encrypted key", hint));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| {
        let problem = match error {
            Error::NoItemsFound if text.contains("BEGIN CERTIFICATE") => {
                "holds a certificate, but no private key"
            }
            Error::NoItemsFound => "holds no PEM private key",
            _ => DAMAGED,
        };
        let hint = "name a file with a `BEGIN PRIVATE KEY` section";
        invalid(flag, path, problem, hint)
    })
}

/// Returns the hash by which a local client recognizes a peer's certificate.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    blake3::hash(certificate).to_string()
}

/// Returns the error for a file whose content is unusable.
pub fn invalid(flag: &str, path: &Path, problem: &str, hint: &str) -> Failure {
    let message = format!("{flag} {} {problem}", path.display());
    Failure::new(Code::Damaged, message, hint)
}

fn read(flag: &str, path: &Path) -> Result<String, Failure> {
    if path.to_string_lossy().contains("-----BEGIN") {
        return Err(Failure::usage(
            format!("{flag} takes the path of a file, but the value is PEM text"),
            "write the text into a file, and name that file",
        ));
    }
    let mut bytes = Vec::new();
    let most = PEM_FILE as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes));
    let problem = match read {
        Ok(..=PEM_FILE) => {
            // Text that was pasted from YAML is indented.
            let text = String::from_utf8_lossy(&without_bom(bytes)).into_owned();
            return Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect());
        }
        Ok(_) => format!("it is larger than {} MiB", PEM_FILE >> 20),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(
        Code::Failed,
        format!("cannot read {flag} {}: {problem}", path.display()),
        "name a PEM file that this user can read",
    ))
}
