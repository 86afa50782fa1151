//! Finds the process that has opened a loopback connection, through Linux's `/proc`.

use std::{fs, net::SocketAddr, path::PathBuf};

/// The kernel may skip an entry of its socket table if the table changes while it is being read.
const LOOKUP_ATTEMPTS: usize = 3;

/// The connecting end of a connection, by its name in `/proc/PID/fd`.
#[derive(Debug)]
pub struct SourceSocket(PathBuf);

impl SourceSocket {
    /// Returns the socket that is connected from `local` to `remote`.
    pub fn find(local: SocketAddr, remote: SocketAddr) -> Option<Self> {
        (0..LOOKUP_ATTEMPTS).find_map(|_| Self::find_once(local, remote))
    }

    #[expect(clippy::disallowed_methods, reason = "reads the kernel's socket table, not broker data")]
    fn find_once(local: SocketAddr, remote: SocketAddr) -> Option<Self> {
        let ends = [local, remote].map(|address| match address {
            // The table shows an IPv4 address as a hexadecimal number in the machine's byte order.
            SocketAddr::V4(v4) => format!("{:08X}:{:04X}", u32::from_ne_bytes(v4.ip().octets()), v4.port()),
            SocketAddr::V6(_) => String::new(),
        });
        let ends = ends.join(" ");
        let table = fs::read_to_string("/proc/net/tcp").ok()?;
        let inode = table.lines().find(|line| line.contains(&ends))?.split_whitespace().nth(9)?;
        Some(Self(format!("socket:[{inode}]").into()))
    }

    /// Whether the process with this id has the socket open.
    #[expect(clippy::disallowed_methods, reason = "lists a process's open files, not broker data")]
    pub fn is_owned_by(&self, process: u32) -> bool {
        let mut files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == self.0))
    }
}
