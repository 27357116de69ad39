//! Name resolution in a program that is statically linked with glibc.
//!
//! glibc loads the modules listed in the host's `/etc/nsswitch.conf`, such as `myhostname`. They load the host's own C
//! library into the process, which crashes if the versions differ.
//!
//! **Invariant:** the archive's program resolves names on a system with another C library (`harness/xtask/archive.sh`).

#![expect(unsafe_code, reason = "glibc's name service has only a C interface")]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Limits a static program to `/etc/hosts` and DNS, which are built into glibc since 2.34. Call it before any thread
/// starts.
pub fn configure() {
    if cfg!(target_feature = "crt-static") {
        // SAFETY: both strings are NUL-terminated, and no other thread resolves a name yet.
        let result = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
        assert_eq!(result, 0, "glibc knows this database and these services");
    }
}
