//! This process's stack, open files and CPU time, and the name of its host.

use std::{process::ExitCode, time::Duration};

/// Runs `main` with the 8 MiB of stack that a main thread has on Unix. Windows gives it 1 MiB,
/// which clap's builder and the large futures of a debug build overflow.
pub fn with_large_stack(main: impl FnOnce() -> ExitCode + Send + 'static) -> ExitCode {
    if !cfg!(windows) {
        return main();
    }
    let builder = std::thread::Builder::new().name("main".to_owned());
    let thread = builder.stack_size(8 << 20).spawn(main);
    let ended = thread.expect("a new process can start a thread").join();
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Raises the soft limit on open files to `needed` and at least 65,536, as far as the hard limit
/// allows. After a failure the current limit stays. Windows has no such limit.
#[cfg_attr(not(unix), allow(unused_variables))]
pub(crate) fn raise_open_files(needed: u64) {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        /// Some releases of macOS refuse more than this, although the hard limit is infinite.
        const OPEN_MAX: u64 = 10_240;
        let limit = getrlimit(Resource::Nofile);
        for enough in [needed.max(65_536), OPEN_MAX] {
            let most = limit.maximum.map_or(enough, |most| most.min(enough));
            let current = Some(most);
            if limit.current.is_none_or(|now| now >= most)
                || setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
            {
                return;
            }
        }
    }
}

/// Returns the CPU time of this process. Unlike wall time, it excludes other load on the machine.
#[cfg(unix)]
pub fn cpu_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns the CPU time of this process. Unlike wall time, it excludes other load on the machine.
#[cfg(windows)]
pub fn cpu_time() -> Duration {
    use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};
    let Ok(mut system) = System::new() else {
        return Duration::ZERO;
    };
    let own = Pid::from_u32(std::process::id());
    let cpu = ProcessRefreshKind::nothing().with_cpu();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), false, cpu);
    Duration::from_millis(system.process(own).map_or(0, Process::accumulated_cpu_time))
}

/// Names this process for people on other machines.
pub fn describe_self() -> String {
    #[cfg(target_os = "linux")]
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    #[cfg(not(target_os = "linux"))]
    let host = sysinfo::System::host_name().unwrap_or_default();
    let text = format!("{} pid {}", host.trim(), std::process::id());
    text.trim_start().to_owned()
}
