//! The allocator's settings for a peer.
//!
//! mimalloc keeps freed pages for a second, and prefers huge pages. A loaded peer then needs about
//! half as much memory again. Without both, a start takes about half as long again, so a peer
//! with plenty of memory keeps them.
//!
//! mimalloc reads its settings from the environment before `main`, and has no safe call that
//! changes them. The process therefore executes itself again.

/// Replaces a process of `quorate up` with one that has the settings, if it needs them.
///
/// This must come before any option is read, because a file of options may be a pipe.
#[cfg(target_os = "linux")]
pub(crate) fn configure() -> std::io::Result<()> {
    use std::{env, os::unix::process::CommandExt as _, process::Command};

    const SETTINGS: [&str; 2] = ["MIMALLOC_ALLOW_THP", "MIMALLOC_PURGE_DELAY"];
    const LITTLE_MEMORY: u64 = 2 << 30;

    let arguments = Vec::from_iter(env::args_os());
    let missing = Vec::from_iter(SETTINGS.iter().filter(|name| env::var_os(name).is_none()));
    if arguments.get(1).is_none_or(|verb| verb != "up") || missing.is_empty() {
        return Ok(());
    }
    let has_flag = arguments
        .iter()
        .any(|word| word.as_encoded_bytes().starts_with(b"--max-memory"));
    let is_limited = has_flag
        || env::var_os("QUORATE_UP_MAX_MEMORY").is_some()
        || super::memory::available().is_some_and(|bytes| bytes <= LITTLE_MEMORY);
    if !is_limited {
        return Ok(());
    }
    let program = env::current_exe()?;
    if program
        .file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"ld-"))
    {
        return Err(std::io::Error::other(
            "the dynamic loader runs this program",
        ));
    }
    Err(Command::new(program)
        .arg0(&arguments[0])
        .args(&arguments[1..])
        .envs(missing.into_iter().map(|name| (name, "0")))
        .exec())
}

/// Other systems swap instead of ending a process at a limit.
#[cfg(not(target_os = "linux"))]
pub(crate) fn configure() -> std::io::Result<()> {
    Ok(())
}

/// Stops using huge pages once the peer has caught up. They speed up a start and a join, which
/// allocate the whole state. Afterwards they mostly keep freed memory resident.
pub(crate) async fn end_huge_pages(group: quorate::Group) {
    let is_default = std::env::var_os("MIMALLOC_ALLOW_THP").is_none();
    if is_default && group.when().caught_up().await.is_ok() {
        // A kernel that refuses costs only memory.
        #[cfg(target_os = "linux")]
        rustix::thread::disable_transparent_huge_pages(true).unwrap_or_default();
    }
}
