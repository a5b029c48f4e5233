//! The memory that this process may use.

use quorate_env::unstable::is_simulated;

/// Returns the bytes of memory that this process may use, if they are known.
pub(crate) fn available() -> Option<u64> {
    if is_simulated() {
        return None;
    }
    #[cfg(target_os = "linux")]
    return quorate::platform::memory_limit();
    // macOS does not enforce its limits on memory, and a Windows job object's are not read.
    #[cfg(not(target_os = "linux"))]
    {
        let mut system = sysinfo::System::new().ok()?;
        system.refresh_memory_specifics(sysinfo::MemoryRefreshKind::nothing().with_ram());
        Some(system.total_memory()).filter(|it| *it > 0)
    }
}

/// Returns a warning if `memory` is a limit on the address space, of which glibc reserves 64 MiB
/// for each new thread until none is left for the heap.
pub(crate) fn address_space_warning(memory: u64) -> Option<String> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    let limit = rustix::process::getrlimit(rustix::process::Resource::As).current;
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let limit = None;
    (limit == Some(memory) && std::env::var_os("MALLOC_ARENA_MAX").is_none()).then(|| {
        format!(
            "this process may use {} MiB of address space (`ulimit -v`), of which each thread \
             reserves 64 MiB, so it can abort below its quota; set MALLOC_ARENA_MAX=1, or use \
             `ulimit -d` instead",
            memory >> 20
        )
    })
}
