//! The known causes of a store's errors, each with the next step.
//!
//! `object_store` keeps the types of its errors private, and a server's error code is part of the
//! message. A cause is therefore recognized by its text.

use std::{error::Error, iter, time::Duration};

pub(crate) const NO_FEATURE: &str = "this program was built without the feature `backup-cloud`";
pub(crate) const NO_ROOTS: &str = "this machine has no CA certificates";
pub(crate) const BAD_BUNDLE: &str = "cannot load the CA bundle";
pub(crate) const NO_CREDENTIALS: &str = "no credentials were found";
pub(crate) const UNSUPPORTED_PROFILE: &str = "which quorate does not support";
pub(crate) const OTHER_REGION: &str = "the bucket is in the region";
pub(crate) const NO_BULK_DELETE: &str = "the store has no bulk delete";
pub(crate) const NO_LINKS: &str = "the file system has no hard links";
pub(crate) const OTHER_OWNER: &str = "root cannot give the new file to the store's owner";
pub(crate) const BAD_SETTING: &str = "invalid setting";
pub(crate) const UNSUPPORTED_GOOGLE: &str = "this type of Google credentials is not supported";
const STALLED: &str = "no bytes moved for";

/// A known cause.
pub(crate) struct Diagnosis {
    /// Any of these texts in an error identifies the cause.
    signs: &'static [&'static str],
    /// The cause in plain words. Empty if the message with the sign explains itself.
    cause: &'static str,
    pub(crate) hint: &'static str,
    /// Whether a retry may help.
    is_transient: bool,
}

/// The first match counts.
const KNOWN: &[Diagnosis] = &[
    Diagnosis {
        signs: &[NO_FEATURE],
        cause: "",
        hint: "build it with `--features backup-cloud`, or use a directory",
        is_transient: false,
    },
    Diagnosis {
        signs: &[UNSUPPORTED_PROFILE],
        cause: "",
        hint: "run `eval \"$(aws configure export-credentials --format env)\"` first, or set \
               AWS_PROFILE to a profile with an access key",
        is_transient: true,
    },
    Diagnosis {
        signs: &[NO_CREDENTIALS],
        cause: "",
        hint: "for s3:// set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for \
               gs:// GOOGLE_APPLICATION_CREDENTIALS; for az:// AZURE_STORAGE_ACCOUNT_KEY; or give \
               this machine a role",
        is_transient: true,
    },
    Diagnosis {
        signs: &[NO_ROOTS],
        cause: "",
        hint: "install the package ca-certificates, or set SSL_CERT_FILE to a PEM file with the \
               store's CA certificate",
        is_transient: false,
    },
    Diagnosis {
        signs: &[BAD_BUNDLE],
        cause: "",
        hint: "set AWS_CA_BUNDLE, or the profile's ca_bundle, to a readable PEM file",
        is_transient: false,
    },
    Diagnosis {
        signs: &["certificate not valid for name", "NotValidForName"],
        cause: "the store's certificate is for another host name",
        hint: "use a host name from the certificate in the endpoint",
        is_transient: false,
    },
    Diagnosis {
        signs: &["certificate expired", "certificate not valid yet"],
        cause: "the store's certificate is not valid at this machine's time",
        hint: "check this machine's clock, or renew the store's certificate",
        is_transient: false,
    },
    Diagnosis {
        signs: &["invalid peer certificate"],
        cause: "the store's certificate is not trusted",
        hint: "set AWS_CA_BUNDLE (for s3://) or SSL_CERT_FILE to a PEM file with the certificate \
               of the CA that signed it",
        is_transient: false,
    },
    Diagnosis {
        signs: &["RequestTimeTooSkewed", "Request date header too old"],
        cause: "this machine's clock differs too much from the store's",
        hint: "set this machine's clock, for example with NTP",
        is_transient: false,
    },
    Diagnosis {
        signs: &[OTHER_REGION],
        cause: "",
        hint: "set AWS_REGION to that region",
        is_transient: false,
    },
    Diagnosis {
        signs: &[
            "AuthorizationHeaderMalformed",
            "IllegalLocationConstraintException",
            "redirect without LOCATION",
        ],
        cause: "the bucket is in another region",
        hint: "set AWS_REGION to the bucket's region",
        is_transient: false,
    },
    Diagnosis {
        signs: &["NoSuchBucket", "ContainerNotFound"],
        cause: "the bucket does not exist",
        hint: "create the bucket, or check its name and the endpoint",
        is_transient: false,
    },
    Diagnosis {
        signs: &["ExpiredToken", "TokenRefreshRequired"],
        cause: "the credentials have expired",
        hint: "renew the credentials; a running peer reads a profile again, but not its variables",
        is_transient: true,
    },
    Diagnosis {
        signs: &[
            "InvalidAccessKeyId",
            "SignatureDoesNotMatch",
            "InvalidToken",
            "AuthenticationFailed",
            "invalid_grant",
            "invalid_client",
        ],
        cause: "the store rejected the credentials",
        hint: "check the credentials; those in environment variables override a profile",
        is_transient: false,
    },
    Diagnosis {
        signs: &["Missing AccessKeyId", "Missing SecretAccessKey"],
        cause: "",
        hint: "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither",
        is_transient: false,
    },
    Diagnosis {
        signs: &["Account must be specified"],
        cause: "",
        hint: "set AZURE_STORAGE_ACCOUNT_NAME",
        is_transient: false,
    },
    Diagnosis {
        signs: &[UNSUPPORTED_GOOGLE],
        cause: "",
        hint: "set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account, or unset \
               it on a machine that has a service account",
        is_transient: false,
    },
    Diagnosis {
        signs: &["GCP credential error"],
        cause: "",
        hint: "set GOOGLE_APPLICATION_CREDENTIALS to the readable key file of a service account",
        is_transient: false,
    },
    Diagnosis {
        signs: &[NO_BULK_DELETE],
        cause: "",
        hint: "set AWS_DISABLE_BULK_DELETE=true",
        is_transient: false,
    },
    Diagnosis {
        signs: &["501 Not Implemented", "when conditional put is disabled"],
        cause: "the store lacks an operation that the backup needs",
        hint: "use a store with conditional writes (If-None-Match), and leave \
               AWS_CONDITIONAL_PUT unset",
        is_transient: false,
    },
    Diagnosis {
        signs: &[NO_LINKS],
        cause: "",
        hint: "fencing a former writer needs hard links: use a file system such as ext4, XFS or \
               NFS, or an object store",
        is_transient: false,
    },
    Diagnosis {
        signs: &[OTHER_OWNER],
        cause: "",
        hint: "run the command as that user, for example with `sudo -u`",
        is_transient: false,
    },
    Diagnosis {
        signs: &[STALLED],
        cause: "",
        hint: "check the store and the network; if the store is only slow to answer, raise \
               AWS_READ_TIMEOUT, GOOGLE_READ_TIMEOUT or AZURE_READ_TIMEOUT, for example to 2m",
        is_transient: true,
    },
    Diagnosis {
        signs: &[BAD_SETTING],
        cause: "",
        hint: "correct the setting in the environment, or in the AWS profile",
        is_transient: false,
    },
];

impl Diagnosis {
    pub(crate) fn of_text(text: &str) -> Option<&'static Self> {
        KNOWN.iter().find(|known| known.is_in(text))
    }

    pub(crate) fn of(error: &object_store::Error) -> Option<&'static Self> {
        Self::of_text(&causes(error).map(ToString::to_string).collect::<String>())
    }

    fn is_in(&self, text: &str) -> bool {
        self.signs.iter().any(|sign| text.contains(sign))
    }
}

/// Returns the meaning of a server's error code or of a TLS error, if it is known.
pub(crate) fn cause(error: &object_store::Error) -> Option<&'static str> {
    Some(Diagnosis::of(error)?.cause).filter(|cause| !cause.is_empty())
}

/// Removes the HTTP client's account of a request from around a message that explains itself. That
/// request may never have been sent.
pub(crate) fn shorten(error: object_store::Error) -> object_store::Error {
    let known = Diagnosis::of(&error).filter(|known| known.cause.is_empty());
    let messages = causes(&error).map(ToString::to_string);
    match known.and_then(|known| messages.filter(|text| known.is_in(text)).last()) {
        Some(message) => object_store::Error::Generic {
            store: "store",
            source: message.into(),
        },
        None => error,
    }
}

/// Returns true if the error has a known cause that only the user can remove.
pub(crate) fn is_permanent(error: &object_store::Error) -> bool {
    Diagnosis::of(error).is_some_and(|known| !known.is_transient)
}

/// A transfer was given up because no bytes moved.
#[derive(Debug, thiserror::Error)]
#[error("{STALLED} {:.1} s", silence.as_secs_f32())]
#[cfg_attr(not(feature = "cloud"), allow(dead_code))]
pub(crate) struct Stalled {
    pub(crate) silence: Duration,
    /// Whether the request has also used the time of its retry.
    pub(crate) is_final: bool,
}

impl Stalled {
    pub(crate) fn find(error: &object_store::Error) -> Option<&Self> {
        causes(error).find_map(|cause| cause.downcast_ref())
    }
}

pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}
