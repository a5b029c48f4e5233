//! `DIR/admin-token`: the administrator's token of a peer that was started without one.

use std::{fs, io, path::Path};

use data_encoding::HEXLOWER;
use quorate::platform::{private, unstable::replace_file};
use quorate_env::unstable as env;

/// Returns the token in the file `admin-token` of `dir`. Creates the file, readable only by its
/// owner, if it is missing or empty. The caller must hold the directory's lock.
///
/// # Errors
/// The file cannot be read or written.
pub(crate) fn local_token(dir: &Path) -> io::Result<String> {
    let path = dir.join("admin-token");
    match fs::read_to_string(&path) {
        Ok(text) if !text.trim().is_empty() => return Ok(text.trim().to_owned()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let token = HEXLOWER.encode(&env::secret());
    // The rename keeps a crash from leaving a short token, which could be guessed.
    let partial = dir.join("admin-token.tmp");
    fs::remove_file(&partial).unwrap_or_default();
    let mut options = fs::File::options();
    private(&mut options).create_new(true);
    replace_file(
        &path,
        &partial,
        &mut options,
        format!("{token}\n").as_bytes(),
    )?;
    Ok(token)
}
