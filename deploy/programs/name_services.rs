//! Keeps a static build from loading the NSS modules that the host's `/etc/nsswitch.conf` names. Such a module brings a
//! second C library into the process, and some, such as `myhostname`, then crash it.

/// Limits a static build to the name services that are part of glibc. Call it before any thread starts.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc offers no other way to ignore nsswitch.conf")]
pub(crate) fn use_built_in() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }

    if cfg!(target_feature = "crt-static") {
        for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
            // SAFETY: The declaration is that of <nss.h>, and both strings are static and end with a null byte.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn use_built_in() {}
