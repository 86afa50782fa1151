//! Reads, writes, lengths, allocation, direct I/O and slices of one file.

use super::{Fixture, on_every_disk};
use cairn_disk::{AlignedBuffer, Caching, DiskErrorKind, DiskFile, OpenMode, read_file, replace_file};
use std::{path::Path, sync::Arc};

fn create(fixture: &Fixture, name: &str) -> Arc<dyn DiskFile> {
    fixture.disk.open(&fixture.path(name), OpenMode::CreateNew, Caching::Buffered).unwrap()
}

fn content(fixture: &Fixture, path: &Path) -> Vec<u8> {
    read_file(&*fixture.disk, path, 1 << 20).unwrap()
}

#[test]
fn written_bytes_read_back_and_gaps_read_as_zeros() {
    on_every_disk(|fixture| {
        let file = create(fixture, "a");
        assert!(file.is_empty().unwrap());
        file.write_at(5_000, &[b"hello", b"", b" world"]).unwrap();
        assert_eq!(file.len().unwrap(), 5_011);
        let mut buffer = [9; 5_020];
        assert_eq!(file.read_at(0, &mut buffer).unwrap(), 5_011);
        assert!(buffer[..5_000].iter().all(|byte| *byte == 0));
        assert_eq!(&buffer[5_000..5_011], b"hello world");
        assert!(
            buffer[5_011..].iter().all(|byte| *byte == 9),
            "the buffer must be unchanged past the end of the file"
        );
        assert_eq!(file.read_at(5_011, &mut buffer).unwrap(), 0);
        assert_eq!(file.read_at(1 << 40, &mut buffer).unwrap(), 0);
        file.write_at(5_003, &[b"LO"]).unwrap();
        assert_eq!(&content(fixture, &fixture.path("a"))[5_000..], b"helLO world");
    });
}

#[test]
fn vectored_write_concatenates_its_parts() {
    on_every_disk(|fixture| {
        let file = create(fixture, "a");
        let parts: Vec<Vec<u8>> = (0..3_000_u32).map(|part| part.to_le_bytes().to_vec()).collect();
        let slices: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
        file.write_at(7, &slices).unwrap();
        assert_eq!(content(fixture, &fixture.path("a"))[7..], parts.concat());
    });
}

#[test]
fn allocation_extends_with_zeros_and_changes_no_byte() {
    on_every_disk(|fixture| {
        let file = create(fixture, "a");
        file.write_at(0, &[b"kept"]).unwrap();
        file.allocate(0, 10_000).unwrap();
        assert_eq!(file.len().unwrap(), 10_000);
        file.allocate(100, 10).unwrap();
        file.allocate(20_000, 0).unwrap();
        assert_eq!(
            file.len().unwrap(),
            10_000,
            "allocation must not shrink the file, and zero bytes must not grow it"
        );
        file.sync_data().unwrap();
        let bytes = content(fixture, &fixture.path("a"));
        assert_eq!(&bytes[..4], b"kept");
        assert!(bytes[4..].iter().all(|byte| *byte == 0));
    });
}

#[test]
fn truncated_bytes_do_not_reappear() {
    on_every_disk(|fixture| {
        let file = create(fixture, "a");
        file.write_at(0, &[&[7; 9_000]]).unwrap();
        file.set_len(100).unwrap();
        assert_eq!(file.len().unwrap(), 100);
        file.set_len(9_000).unwrap();
        let bytes = content(fixture, &fixture.path("a"));
        assert!(bytes[..100].iter().all(|byte| *byte == 7));
        assert!(bytes[100..].iter().all(|byte| *byte == 0));
    });
}

#[test]
fn a_file_open_for_reading_cannot_be_written() {
    on_every_disk(|fixture| {
        create(fixture, "a").write_at(0, &[b"x"]).unwrap();
        let file = fixture.disk.open(&fixture.path("a"), OpenMode::Read, Caching::Buffered).unwrap();
        assert_eq!(file.write_at(0, &[b"y"]).unwrap_err().kind, DiskErrorKind::Failed);
        assert!(file.set_len(0).is_err());
        assert_eq!(content(fixture, &fixture.path("a")), b"x");
    });
}

#[test]
fn slices_stay_valid_after_growth_removal_and_close() {
    on_every_disk(|fixture| {
        let file = create(fixture, "a");
        file.allocate(0, 1 << 16).unwrap();
        file.write_at(4_090, &[b"across pages"]).unwrap();
        assert_eq!(file.path(), fixture.path("a"));
        file.prefault(4_090, 12).unwrap();
        assert!(file.is_resident(4_090, 12).unwrap());
        let slice = file.slice(4_090, 12).unwrap();
        file.write_at(4_102, &[b"more"]).unwrap();
        assert_eq!(&file.slice(4_102, 4).unwrap()[..], b"more");
        assert_eq!(file.slice(3, 0).unwrap().len(), 0);
        assert!(file.slice(1 << 16, 1).is_err(), "a slice past the end must fail");
        assert!(file.slice((1 << 16) - 1, 2).is_err());
        fixture.disk.remove_file(&fixture.path("a")).unwrap();
        drop(file);
        assert_eq!(&slice[..], b"across pages");
    });
}

#[test]
fn direct_io_requires_whole_aligned_blocks() {
    on_every_disk(|fixture| {
        let path = fixture.path("direct");
        let file = fixture.disk.open(&path, OpenMode::CreateNew, Caching::Direct).unwrap();
        let block = file.block_bytes();
        assert!(block >= 4096 && block.is_multiple_of(4096));
        let mut buffer = AlignedBuffer::new(2 * block).unwrap();
        buffer.as_mut_slice().fill(3);
        file.write_at(block as u64, &[buffer.as_slice()]).unwrap();
        file.sync_data().unwrap();
        for (position, length) in [(1, block), (0, block - 1)] {
            let error = file.write_at(position, &[&buffer.as_slice()[..length]]).unwrap_err();
            assert_eq!(error.kind, DiskErrorKind::Failed, "position {position}, {length} bytes");
        }
        assert!(file.write_at(0, &[&buffer.as_slice()[1..]]).is_err(), "the buffer must be aligned too");
        assert!(file.read_at(0, &mut buffer.as_mut_slice()[1..]).is_err());
        assert!(file.slice(0, 1).is_err(), "a direct I/O handle must not be mapped");

        let mut read = AlignedBuffer::new(4 * block).unwrap();
        assert_eq!(file.read_at(0, read.as_mut_slice()).unwrap(), 3 * block);
        assert!(read.as_slice()[..block].iter().all(|byte| *byte == 0));
        assert!(read.as_slice()[block..3 * block].iter().all(|byte| *byte == 3));
    });
}

#[test]
fn small_file_is_replaced_completely_and_reads_are_size_limited() {
    on_every_disk(|fixture| {
        for text in ["first", "second and longer", "3"] {
            replace_file(&*fixture.disk, &fixture.root, "meta", text.as_bytes()).unwrap();
            assert_eq!(content(fixture, &fixture.path("meta")), text.as_bytes());
            assert!(!fixture.disk.exists(&fixture.path("meta.tmp")).unwrap());
        }
        replace_file(&*fixture.disk, &fixture.root, "meta", &[0; 100]).unwrap();
        let error = read_file(&*fixture.disk, &fixture.path("meta"), 99).unwrap_err();
        assert_eq!(error.kind, DiskErrorKind::TooLarge);
    });
}

#[test]
fn uncached_write_is_visible_to_cached_readers_and_ignores_a_reused_name() {
    on_every_disk(|fixture| {
        let create =
            || fixture.disk.open(&fixture.path("file"), OpenMode::CreateNew, Caching::Buffered).unwrap();
        let file = create();
        file.allocate(0, 3 * 4096).unwrap();
        file.write_at(0, &[&[1; 5000]]).unwrap();
        file.prefault(0, 3 * 4096).unwrap();
        let held = file.slice(0, 4096).unwrap();
        fixture.disk.remove_file(&fixture.path("file")).unwrap();
        let successor = create();
        let mut blocks = AlignedBuffer::new(2 * 4096).unwrap();
        blocks.as_mut_slice().fill(2);
        assert!(file.write_uncached(4097, blocks.as_slice()).is_err());
        file.write_uncached(4096, blocks.as_slice()).unwrap();
        assert_eq!(file.slice(4096, 2 * 4096).unwrap(), blocks.as_slice());
        assert_eq!(held[..], [1; 4096]);
        assert!(successor.is_empty().unwrap());
    });
}
