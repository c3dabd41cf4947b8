//! The property of the fuzz target `journal`. It is exempt from the compatibility promise.

use super::frame::{self, Epoch, MAGIC, SECTOR_BYTES};
use crate::loaded::Loaded;

const SECTORS: usize = 16;
const EPOCH: Epoch = Epoch([7; 8]);

/// Builds a journal from `input`, and recovers it.
///
/// The input is a series of writes: an action, a sector, a length, and that many bytes. The action
/// selects raw bytes or a frame with a valid checksum, which a fuzzer would hardly find by itself.
///
/// # Panics
/// If recovery returns more than the journal holds, or changes that do not encode to the same bytes.
pub fn journal(mut input: &[u8]) {
    let mut area = vec![MAGIC; SECTORS * SECTOR_BYTES];
    while let Some((&[action, sector, len], rest)) = input.split_first_chunk() {
        let bytes;
        (bytes, input) = rest.split_at(rest.len().min(len.into()));
        let offset = usize::from(sector) % SECTORS * SECTOR_BYTES;
        let parameter = usize::from(action / 4);
        let (at, written) = match action % 4 {
            0 => (offset + parameter, bytes.to_vec()),
            1 => (offset, frame::encode(EPOCH, offset, offset, bytes)),
            2 => {
                let durable = parameter * SECTOR_BYTES;
                (offset, frame::encode(EPOCH, offset, durable, &[]))
            }
            _ => {
                let value = bytes.repeat(parameter);
                let change = (bytes, (parameter > 0).then_some(&*value));
                let changes = frame::encode_changes([change].into_iter(), usize::MAX);
                let changes = changes.unwrap_or_default();
                (offset, frame::encode(EPOCH, offset, offset, &changes))
            }
        };
        let targets = area.iter_mut().skip(at);
        targets.zip(written).for_each(|(to, from)| *to = from);
    }
    let Ok(frame::Frames { changes, .. }) = frame::recover(&area, EPOCH) else {
        return;
    };
    assert!(changes.capacity() <= area.len());
    let encoded = frame::encode_changes(frame::decode_changes(&changes), usize::MAX);
    assert_eq!(encoded.as_ref(), Some(&changes));
    let mut records = Loaded::default();
    records.amend(frame::decode_changes(&changes));
    assert!(records.into_records().is_sorted_by(|a, b| a.0 < b.0));
}
