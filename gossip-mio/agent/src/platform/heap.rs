//! Gives all threads of the agent one heap on glibc.
//!
//! A value is allocated by the thread that serves its request. With a heap per thread, which is
//! glibc's default, each can keep a freed copy of the map. Without `unsafe`, only an environment
//! variable changes that, and glibc reads it when a program starts. Other C libraries need nothing.

use std::env;
use std::process::Command;

const ARENA_MAX: &str = "MALLOC_ARENA_MAX";

/// Marks the restarted program, and holds its process name. `ARENA_MAX` cannot serve as the mark,
/// because glibc removes it for a program with file capabilities.
const RESTARTED: &str = "_GOSSIP_PROCESS_NAME";

/// Executes this program again with one heap, unless the user has chosen a number. Call this before
/// any thread, input or output. If it fails, the program continues with glibc's default.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) fn restart_with_one_heap() {
    use std::ffi::CString;
    use std::fs;
    use std::os::unix::ffi::OsStringExt;

    const PROCESS_NAME: &str = "/proc/self/comm";

    fn restart() -> Option<()> {
        let program = env::current_exe().ok()?;
        // Unlike `env::args`, this includes the dynamic loader if that is the program.
        let arguments = fs::read("/proc/self/cmdline").ok()?;
        let arguments = arguments.strip_suffix(b"\0")?.split(|byte| *byte == 0);
        let arguments: Vec<_> = arguments
            .map(|it| CString::new(it).ok())
            .collect::<Option<_>>()?;
        if !is_command_line_usable(&program, arguments.len(), env::args_os().len()) {
            return None;
        }
        let program = CString::new(program.into_os_string().into_vec()).ok()?;
        let name = fs::read_to_string(PROCESS_NAME).ok()?;
        let added = [(ARENA_MAX, "1"), (RESTARTED, name.trim_end())];
        let variables: Vec<_> = env::vars_os()
            .chain(added.map(|(name, value)| (name.into(), value.into())))
            .filter_map(|(name, value)| {
                CString::new([name.into_vec(), value.into_vec()].join(&b'=')).ok()
            })
            .collect();
        // The standard library's `exec` would leave SIGPIPE fatal after a failure.
        nix::unistd::execve(&program, &arguments, &variables)
            .ok()
            .map(drop)
    }

    if let Ok(name) = env::var(RESTARTED) {
        // If the program was started through a link, it now has the name of the link's target.
        let _ = fs::write(PROCESS_NAME, name);
    } else if env::var_os(ARENA_MAX).is_none() {
        restart();
    }
}

/// Whether `program` accepts the `listed` entries of `/proc/self/cmdline`, if `main` has `received`
/// that many. The dynamic loader consumes its own, but an emulator such as Rosetta can add entries
/// that the agent would reject.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn is_command_line_usable(program: &std::path::Path, listed: usize, received: usize) -> bool {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let is_loader = name.starts_with("ld") && name.contains(".so");
    listed == received || is_loader
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) const fn restart_with_one_heap() {}

/// Keeps what the restart has added from a child's environment.
pub(crate) fn hide_variables(child: &mut Command) {
    if env::var_os(RESTARTED).is_some() {
        child.env_remove(RESTARTED).env_remove(ARENA_MAX);
    }
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use super::is_command_line_usable;

    #[test]
    fn only_the_dynamic_loader_may_add_arguments() {
        for (program, listed, expected) in [
            ("/usr/bin/gossip", 2, true),
            ("/usr/bin/gossip", 4, false),
            ("/lib64/ld-linux-x86-64.so.2", 3, true),
            ("/lib64/ld-2.28.so", 5, true),
        ] {
            let is_usable = is_command_line_usable(program.as_ref(), listed, 2);
            assert_eq!(is_usable, expected, "{program} with {listed}");
        }
    }
}
