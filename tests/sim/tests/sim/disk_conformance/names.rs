//! Directory operations: creating, listing, renaming, removing and locking, and the errors that they return.

use super::{Fixture, on_every_disk};
use cairn_disk::{Caching, DiskCall, DiskErrorKind, OpenMode, OsDisk, read_file};
use std::{
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

fn write(fixture: &Fixture, path: &Path, bytes: &[u8]) {
    let file = fixture.disk.open(path, OpenMode::CreateOrTruncate, Caching::Buffered).unwrap();
    file.write_at(0, &[bytes]).unwrap();
}

fn names(fixture: &Fixture, path: &Path) -> Vec<(String, bool)> {
    let entries = fixture.disk.read_dir(path).unwrap();
    entries.into_iter().map(|entry| (entry.name, entry.is_directory)).collect()
}

#[test]
fn open_modes_check_whether_the_file_exists() {
    on_every_disk(|fixture| {
        let path = fixture.path("a");
        let open = |mode| fixture.disk.open(&path, mode, Caching::Buffered);
        for mode in [OpenMode::Read, OpenMode::ReadWrite] {
            assert_eq!(open(mode).err().unwrap().kind, DiskErrorKind::NotFound);
        }
        open(OpenMode::CreateNew).unwrap().write_at(0, &[b"text"]).unwrap();
        assert_eq!(open(OpenMode::CreateNew).err().unwrap().kind, DiskErrorKind::AlreadyExists);
        assert_eq!(open(OpenMode::ReadWrite).unwrap().len().unwrap(), 4);
        assert_eq!(open(OpenMode::CreateOrTruncate).unwrap().len().unwrap(), 0);
        let missing_parent = fixture.disk.open(&fixture.path("no/a"), OpenMode::CreateNew, Caching::Buffered);
        assert_eq!(missing_parent.err().unwrap().kind, DiskErrorKind::NotFound);
    });
}

#[test]
fn directories_are_created_listed_and_removed() {
    on_every_disk(|fixture| {
        let directory = fixture.path("d");
        fixture.disk.create_dir(&directory).unwrap();
        fixture.disk.create_dir(&directory).unwrap();
        write(fixture, &directory.join("b"), b"");
        write(fixture, &directory.join("a"), b"");
        fixture.disk.create_dir(&directory.join("c")).unwrap();
        let expected =
            [("a", false), ("b", false), ("c", true)].map(|(name, is_dir)| (name.to_string(), is_dir));
        assert_eq!(names(fixture, &directory), expected);
        assert!(fixture.disk.remove_dir(&directory).is_err(), "it is not empty");
        fixture.disk.remove_file(&directory.join("a")).unwrap();
        fixture.disk.remove_file(&directory.join("b")).unwrap();
        fixture.disk.remove_dir(&directory.join("c")).unwrap();
        fixture.disk.sync_dir(&directory).unwrap();
        fixture.disk.remove_dir(&directory).unwrap();
        assert!(!fixture.disk.exists(&directory).unwrap());
        assert_eq!(fixture.disk.read_dir(&directory).unwrap_err().kind, DiskErrorKind::NotFound);
        assert_eq!(fixture.disk.create_dir(&fixture.path("x/y")).unwrap_err().kind, DiskErrorKind::NotFound);
        write(fixture, &fixture.path("file"), b"");
        assert_eq!(
            fixture.disk.create_dir(&fixture.path("file")).unwrap_err().kind,
            DiskErrorKind::AlreadyExists
        );
    });
}

#[test]
fn rename_replaces_its_target_without_affecting_open_files() {
    on_every_disk(|fixture| {
        write(fixture, &fixture.path("old"), b"old");
        write(fixture, &fixture.path("new"), b"new");
        let old = fixture.disk.open(&fixture.path("old"), OpenMode::Read, Caching::Buffered).unwrap();
        fixture.disk.rename(&fixture.path("new"), &fixture.path("old")).unwrap();
        assert!(!fixture.disk.exists(&fixture.path("new")).unwrap());
        assert_eq!(read_file(&*fixture.disk, &fixture.path("old"), 9).unwrap(), b"new");
        let mut buffer = [0; 3];
        old.read_at(0, &mut buffer).unwrap();
        assert_eq!(&buffer, b"old");
        fixture.disk.create_dir(&fixture.path("d")).unwrap();
        fixture.disk.rename(&fixture.path("old"), &fixture.path("d/moved")).unwrap();
        assert_eq!(names(fixture, &fixture.path("d")), [("moved".to_string(), false)]);
        let missing = fixture.disk.rename(&fixture.path("old"), &fixture.path("x")).unwrap_err();
        assert_eq!(missing.kind, DiskErrorKind::NotFound);
    });
}

#[test]
fn removing_or_syncing_a_missing_path_returns_not_found() {
    on_every_disk(|fixture| {
        assert_eq!(fixture.disk.remove_file(&fixture.path("a")).unwrap_err().kind, DiskErrorKind::NotFound);
        assert_eq!(fixture.disk.remove_dir(&fixture.path("a")).unwrap_err().kind, DiskErrorKind::NotFound);
        assert_eq!(fixture.disk.sync_dir(&fixture.path("a")).unwrap_err().kind, DiskErrorKind::NotFound);
    });
}

#[test]
fn directory_lock_is_exclusive() {
    on_every_disk(|fixture| {
        let lock = fixture.disk.lock_dir(&fixture.root).unwrap();
        assert_eq!(fixture.disk.lock_dir(&fixture.root).unwrap_err().kind, DiskErrorKind::Locked);
        drop(lock);
        fixture.disk.lock_dir(&fixture.root).unwrap();
        let free_bytes = fixture.disk.free_bytes(&fixture.root).unwrap();
        assert!(free_bytes > 0 && fixture.disk.total_bytes(&fixture.root).unwrap() >= free_bytes);
    });
}

#[test]
fn together_runs_each_call_once_and_returns_errors() {
    on_every_disk(|fixture| {
        let counters: Vec<AtomicUsize> = (0..100).map(|_| AtomicUsize::new(0)).collect();
        let count = |counters| -> DiskCall<'_> {
            Box::new(move || {
                AtomicUsize::fetch_add(counters, 1, Ordering::Relaxed);
                Ok(())
            })
        };
        fixture.disk.together(&counters.iter().map(count).collect::<Vec<_>>()).unwrap();
        assert!(counters.iter().all(|counters| counters.load(Ordering::Relaxed) == 1));
        fixture.disk.together(&[]).unwrap();
        let missing = fixture.path("missing");
        let calls: [DiskCall<'_>; 3] =
            [Box::new(|| Ok(())), Box::new(|| fixture.disk.remove_file(&missing)), Box::new(|| Ok(()))];
        assert_eq!(fixture.disk.together(&calls).unwrap_err().kind, DiskErrorKind::NotFound);
    });
}

/// Each of the two calls returns only after the other has started.
#[test]
fn together_runs_calls_concurrently_on_a_real_disk() {
    let started = AtomicUsize::new(0);
    let call = || {
        started.fetch_add(1, Ordering::Relaxed);
        let since = Instant::now();
        while started.load(Ordering::Relaxed) < 2 {
            assert!(since.elapsed() < Duration::from_secs(30), "the calls ran sequentially");
            std::thread::yield_now();
        }
        Ok(())
    };
    OsDisk::shared().together(&[Box::new(call), Box::new(call)]).unwrap();
}
