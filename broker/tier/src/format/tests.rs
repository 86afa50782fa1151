//! The formats keep their bytes, and reject corrupt or inconsistent input.

use super::{fuzz::samples, *};
use cairn_base::ids::Offset;

fn decodes(bytes: &[u8]) -> [bool; 3] {
    [Index::decode(bytes).is_ok(), Page::decode(bytes).is_ok(), Manifest::decode(bytes).is_ok()]
}

/// Overwrites bytes and corrects the checksum.
fn patched(bytes: &[u8], position: usize, patch: &[u8]) -> Vec<u8> {
    let mut bytes = bytes[..bytes.len() - 4].to_vec();
    bytes[position..position + patch.len()].copy_from_slice(patch);
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

#[test]
fn objects_round_trip_and_keep_their_format() {
    let (index, page, manifest) = samples();
    let encoded = [index.encode(), page.encode(), manifest.encode()];
    assert_eq!(Index::decode(&encoded[0]), Ok(index));
    assert_eq!(Page::decode(&encoded[1]), Ok(page));
    assert_eq!(Manifest::decode(&encoded[2]), Ok(manifest));
    let checksums = encoded.map(|bytes| u32::from_le_bytes(*bytes.last_chunk().unwrap()));
    assert_eq!(
        checksums,
        [0x5472_fb70, 0x962c_777a, 0x789d_88a5],
        "a changed layout needs a new format number"
    );
}

#[test]
fn any_changed_byte_truncation_or_wrong_kind_is_rejected() {
    let (index, page, manifest) = samples();
    for (kind, bytes) in [index.encode(), page.encode(), manifest.encode()].into_iter().enumerate() {
        assert_eq!(decodes(&bytes), [0, 1, 2].map(|decoder| decoder == kind));
        for position in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[position] ^= 0x80;
            assert_eq!([decodes(&changed), decodes(&bytes[..position])], [[false; 3]; 2]);
        }
    }
}

#[test]
fn later_format_is_not_corruption_and_huge_count_is() {
    let index = samples().0.encode();
    assert_eq!(Index::decode(&patched(&index, 4, &[2])), Err(FormatError::Unsupported(2)));
    assert_eq!(
        Index::decode(&patched(&index, 24, &[0x7f; 8])),
        Err(FormatError::Corrupt("a count exceeds the data"))
    );
}

#[test]
fn manifest_that_does_not_cover_its_offsets_is_rejected() {
    let changes: [fn(&mut Manifest); 6] = [
        |manifest| manifest.objects[0].start = Offset(21),
        |manifest| manifest.objects.clear(),
        |manifest| manifest.start = Offset(9),
        |manifest| manifest.end = Offset(31),
        |manifest| manifest.pages[0].bytes = u64::MAX,
        |manifest| manifest.epochs.push(manifest.epochs[0]),
    ];
    for change in changes {
        let mut manifest = samples().2;
        change(&mut manifest);
        assert!(Manifest::decode(&manifest.encode()).is_err(), "{manifest:?}");
    }
}

#[test]
fn only_canonical_names_parse() {
    let Manifest { partition, id, .. } = samples().2;
    let name = Kind::Log.name(partition, id);
    assert!(
        name.starts_with(&partition_prefix(id.cluster, partition))
            && name.ends_with("/5/0000000002-000000000003.log")
    );
    assert_eq!(ObjectName::parse(&name), Some(ObjectName { partition, id, kind: Kind::Log }));
    for other in [format!("{name}.bak"), format!("{name}/x"), name.replace("/5/", "/05/"), String::new()] {
        assert_eq!(ObjectName::parse(&other), None, "{other}");
    }
}
