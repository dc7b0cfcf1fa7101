//! Host name resolution in the statically linked binary.
//!
//! Static glibc still follows `/etc/nsswitch.conf` and loads the modules named there (`mdns4_minimal`,
//! `resolve`, `myhostname`) with `dlopen`. They bring in the host's libc, which can crash the process.

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    /// Declared in `<nss.h>`: overrides one line of `/etc/nsswitch.conf` for this process.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Restricts a static binary to `/etc/hosts` and DNS, which are built into glibc since 2.34.
/// Call it before any thread starts.
pub(crate) fn use_builtin_services() {
    if cfg!(target_feature = "crt-static") {
        // SAFETY: both arguments are static C strings, and no lookup is in progress.
        // The call fails only for an unknown database or without memory.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
