//! Reads this process's resource usage from `/proc`. That is the kernel's state and not the broker's data, so the reads
//! bypass the `Disk` trait, which tests replace with a simulated disk.

use rustix::{
    fs::{Dir, Mode, OFlags, open},
    param::{clock_ticks_per_second, page_size},
    process::{Resource, getrlimit},
};
use std::time::Duration;

/// The values of the standard `process_*` metrics.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    pub(super) cpu: Duration,
    pub(super) threads: u64,
    pub(super) virtual_bytes: u64,
    pub(super) resident_bytes: u64,
    /// The resident memory that no file backs.
    pub(super) anonymous_bytes: u64,
    pub(super) open_files: usize,
    /// `None` if there is no limit.
    pub(super) open_files_max: Option<u64>,
}

impl ProcessUsage {
    /// Returns `None` if `/proc` is not mounted, or no descriptor is free to read it.
    pub fn read() -> Option<Self> {
        let open = |path| open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok();
        let read = |path| {
            let mut buffer = [0; 2048];
            let length = rustix::io::read(open(path)?, &mut buffer).ok()?;
            Some(String::from_utf8_lossy(buffer.get(..length)?).into_owned())
        };
        let page_bytes = u64::try_from(page_size()).ok()?;
        let mut usage = parse_stat(&read("/proc/self/stat")?, clock_ticks_per_second(), page_bytes)?;
        usage.anonymous_bytes = anonymous_pages(&read("/proc/self/statm")?)? * page_bytes;
        // The listing includes `.`, `..` and its own descriptor.
        let open_files =
            Dir::new(open("/proc/self/fd")?).ok()?.map_while(Result::ok).count().saturating_sub(3);
        Some(Self { open_files, open_files_max: getrlimit(Resource::Nofile).current, ..usage })
    }
}

/// Parses `/proc/self/statm`, whose second and third fields are the resident pages and those of them that a file backs.
fn anonymous_pages(statm: &str) -> Option<u64> {
    let field = |index| statm.split_whitespace().nth(index)?.parse::<u64>().ok();
    Some(field(1)?.saturating_sub(field(2)?))
}

/// Parses `/proc/self/stat`. Fields are numbered as in proc(5). Field 2 is the program's name in parentheses, and may
/// itself contain spaces and parentheses.
fn parse_stat(stat: &str, ticks_per_second: u64, page_bytes: u64) -> Option<ProcessUsage> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let cpu_ms = ((field(14)? + field(15)?) * 1000).checked_div(ticks_per_second)?;
    Some(ProcessUsage {
        cpu: Duration::from_millis(cpu_ms),
        threads: field(20)?,
        virtual_bytes: field(23)?,
        resident_bytes: field(24)? * page_bytes,
        ..ProcessUsage::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_memory_excludes_mapped_files() {
        assert_eq!(anonymous_pages("9000 874 857 5 0 40 0\n"), Some(17));
    }

    #[test]
    fn stat_is_parsed_after_a_name_with_spaces_and_parentheses() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 10 0 0 0 150 25 0 0 20 0 9 0 500 1048576 3 99 0\n";
        let usage = parse_stat(stat, 100, 4096).expect("parses");
        assert_eq!((usage.cpu, usage.threads), (Duration::from_millis(1750), 9));
        assert_eq!((usage.virtual_bytes, usage.resident_bytes), (1 << 20, 3 * 4096));
        assert_eq!(parse_stat("7 (a) S 1", 100, 4096), None);
    }
}
