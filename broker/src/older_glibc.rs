//! Keeps a program that is linked against glibc 2.39 or later usable with 2.34.
//!
//! Rust's standard library refers to two functions that are new in 2.39, so the program would need that version on
//! every machine. Defining them here removes the dependency. These stubs always fail, which does no harm: the library
//! calls them only for a child process with a pidfd, which Lockgate never asks for.

use std::ffi::{c_char, c_int};

use libc::{ENOSYS, pid_t, posix_spawn_file_actions_t, posix_spawnattr_t};

#[unsafe(no_mangle)]
extern "C" fn pidfd_spawnp(
    _pidfd: *mut c_int,
    _file: *const c_char,
    _actions: *const posix_spawn_file_actions_t,
    _attributes: *const posix_spawnattr_t,
    _arguments: *const *mut c_char,
    _environment: *const *mut c_char,
) -> c_int {
    ENOSYS
}

#[unsafe(no_mangle)]
extern "C" fn pidfd_getpid(_pidfd: c_int) -> pid_t {
    // SAFETY: glibc returns the address of this thread's `errno`.
    unsafe { *libc::__errno_location() = ENOSYS };
    -1
}
