//! Derives the defaults of thread counts and budgets from the cores, the memory and the open files that the process may use.
//! On two cores with 1 GiB and a low limit of open files, they are the defaults in the key table.

use super::Key;
use rustix::process::{Resource, getrlimit};
use std::{path::Path, sync::OnceLock};

const MIB: u64 = 1 << 20;
/// With less memory than this, the direct I/O write buffers would take too much of it.
const CACHE_BYPASS_MEMORY_MIN: u64 = 512 * MIB;
/// Open files that the segment cache leaves for a full client listener and everything else.
const OTHER_OPEN_FILES: u64 = 14_000;
const COLD_READS_MIN: usize = 4;

/// What the process may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine {
    pub(super) cores: u64,
    pub(crate) memory_bytes: u64,
    /// The hard limit, to which the broker raises its soft limit.
    pub(super) open_files: u64,
}

impl Machine {
    /// Respects the CPU affinity and the limits of the process's cgroup.
    pub(crate) fn detect() -> &'static Self {
        static DETECTED: OnceLock<Machine> = OnceLock::new();
        DETECTED.get_or_init(|| {
            #[expect(clippy::disallowed_methods, reason = "the kernel's files are not broker data")]
            let read = |path: &Path| std::fs::read_to_string(path).ok();
            let system = rustix::system::sysinfo();
            let installed = u128::from(system.totalram) * u128::from(system.mem_unit);
            Self {
                cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
                memory_bytes: u64::try_from(installed).unwrap_or(u64::MAX).min(cgroup_memory_limit(read)),
                open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
            }
        })
    }

    /// The key's default on this machine, as it would be typed.
    pub(crate) fn default_of(&self, key: &Key) -> String {
        let cores = self.cores.max(2);
        // More cores keep more bytes in flight. A buffer never takes more than its share of the memory.
        let buffer = (16 * cores.min(16)).min(self.memory_bytes / 32 / MIB).max(4) * MIB;
        let number = match key.name {
            // The other threads need cores too, and are about a quarter of the work.
            "async-threads" => (cores * 3 / 4).clamp(2, 64),
            "append-lanes" => (cores / 2).clamp(2, 32),
            "blocking-threads-max" => (2 * cores).clamp(16, 128),
            "cold-reads-max" => (cores / 2).clamp(COLD_READS_MIN as u64, 32),
            "request-memory-bytes-max" | "journal-queue-bytes-max" => buffer,
            "connection-memory-bytes-max" => (self.memory_bytes / 2 / MIB).clamp(16, 65_536) * MIB,
            "state-memory-bytes-max" => (self.memory_bytes / 4 / MIB).clamp(16, 65_536) * MIB,
            "compaction-memory-bytes" => (self.memory_bytes / 64 / MIB).clamp(4, 1024) * MIB,
            "remote-cache-bytes" => (self.memory_bytes / 8 / MIB).clamp(8, 128) * MIB,
            // Each may have a memory map, and Linux allows 65,530 by default.
            "segment-open-max" => self.open_files.saturating_sub(OTHER_OPEN_FILES).clamp(400, 20_000),
            "cache-bypass" if self.memory_bytes < CACHE_BYPASS_MEMORY_MIN => return "off".into(),
            _ => return key.default.into(),
        };
        number.to_string()
    }
}

/// Lowers the derived `cold-reads-max` to fit a configured `blocking-threads-max`.
pub(super) fn cold_reads_within(derived: usize, blocking_threads: usize) -> usize {
    derived.min((blocking_threads / 4).max(COLD_READS_MIN))
}

/// Divides the derived `compaction-memory-bytes` among the data directories, in whole MiB.
pub(super) fn compaction_memory_per_directory(derived: usize, directories: usize) -> usize {
    ((derived / directories) >> 20).max(1) << 20
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors, in either version of cgroups.
///
/// A container's mount hides the ancestors of its cgroup, such as that of an ECS task. Version 1 reports their limit in
/// `memory.stat`. Version 2 reports it nowhere.
fn cgroup_memory_limit(read: impl Fn(&Path) -> Option<String>) -> u64 {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        // Each file, with the text that precedes the limit on its line.
        let files: &[(&str, &str)] = match controllers {
            "" => &[("memory.max", "")],
            _ if controllers.split(',').any(|controller| controller == "memory") => {
                &[("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")]
            }
            _ => return None,
        };
        let root = Path::new("/sys/fs/cgroup").join(controllers);
        let limit_of = |group: &Path| {
            let limits = files.iter().filter_map(|(file, label)| {
                let text = read(&root.join(group).join(file))?;
                text.lines().find_map(|line| line.strip_prefix(*label)?.parse::<u64>().ok())
            });
            limits.min()
        };
        Path::new(group).ancestors().filter_map(limit_of).min()
    };
    groups.lines().filter_map(limit).min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, KEYS, Resolved, Sources};

    fn config(cores: u64, memory_mib: u64, flags: &[(&str, &str)]) -> Config {
        let flags = flags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let machine = Machine { cores, memory_bytes: memory_mib * MIB, open_files: 1024 };
        Resolved::on_host(&Sources { flags, ..Sources::default() }, &machine, "host").expect("valid").0.config
    }

    #[test]
    fn two_cores_have_the_defaults_of_the_key_table() {
        let machine = Machine { cores: 2, memory_bytes: 1024 * MIB, open_files: 1024 };
        assert!(KEYS.iter().all(|key| machine.default_of(key) == key.default));
    }

    /// The table in the memory guide.
    #[test]
    fn defaults_grow_with_cores_and_shrink_with_memory() {
        let row = |(cores, memory_mib)| {
            let config = config(cores, memory_mib, &[]);
            let threads = (
                config.async_threads,
                config.append_lanes,
                config.blocking_threads_max,
                config.cold_reads_max,
            );
            (threads, config.request_memory_bytes_max >> 20, config.compaction_memory_bytes >> 20)
        };
        let expected = [
            ((2, 2, 16, 4), 8, 4),
            ((2, 2, 16, 4), 32, 64),
            ((6, 4, 16, 4), 128, 256),
            ((24, 16, 64, 16), 256, 1024),
        ];
        assert_eq!([(1, 256), (2, 4096), (8, 16_384), (32, 65_536)].map(row), expected);
        assert_eq!(config(1, 256, &[]).connection_memory_bytes_max, 128 << 20);
        assert_eq!(config(1, 256, &[]).state_memory_bytes_max, 64 << 20);
        assert_eq!(row((1024, 1)), ((64, 32, 128, 32), 4, 4));
    }

    #[test]
    fn configuration_that_is_valid_on_two_cores_is_valid_on_many() {
        let config = config(64, 65_536, &[("blocking-threads-max", "5"), ("async-threads", "1")]);
        assert_eq!((config.cold_reads_max, config.async_threads), (4, 1));
    }

    #[test]
    fn directories_share_only_the_default_compaction_memory() {
        let disks = ("extra-data-dirs", "/b,/c,/d");
        assert_eq!(config(2, 4096, &[disks]).compaction_memory_bytes, 16 << 20);
        let configured = config(2, 4096, &[disks, ("compaction-memory-bytes", "64MiB")]);
        assert_eq!(configured.compaction_memory_bytes, 64 << 20);
    }

    #[test]
    fn lowest_cgroup_limit_applies() {
        let limit = |files: &[(&str, &str)]| {
            cgroup_memory_limit(|path| Some(files.iter().find(|(name, _)| Path::new(name) == path)?.1.into()))
        };
        let nested = [
            ("/proc/self/cgroup", "0::/pods/one\n"),
            ("/sys/fs/cgroup/pods/one/memory.max", "max\n"),
            ("/sys/fs/cgroup/pods/memory.max", "4096\n"),
            ("/sys/fs/cgroup/memory.max", "8192\n"),
        ];
        assert_eq!(limit(&nested), 4096);
        let version_1 = [
            ("/proc/self/cgroup", "5:cpu:/x\n4:memory:/x\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "99\n"),
        ];
        assert_eq!((limit(&version_1), limit(&[])), (99, u64::MAX));
        let hidden_parent = [
            ("/proc/self/cgroup", "4:memory:/ecs/task/container\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "cache 1\nhierarchical_memory_limit 512\nhierarchical_memsw_limit 7\n",
            ),
        ];
        assert_eq!(limit(&hidden_parent), 512);
    }
}
