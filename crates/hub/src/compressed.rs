//! Keeps a large document compressed in memory, while a step needs that memory for the document's decoded form.

use std::io::{self, Write};

use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};

const BLOCK_BYTES: usize = 2 << 20;

/// A byte buffer that compresses each full block. A small document stays as it is.
#[derive(Default)]
pub struct CompressedBuffer {
    blocks: Vec<Box<[u8]>>,
    /// What follows the blocks, uncompressed. Shorter than a block.
    tail: Vec<u8>,
}

impl CompressedBuffer {
    /// The uncompressed length.
    pub fn uncompressed_len(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.tail.len()
    }

    /// Decompresses the content.
    pub fn decompress(&self) -> Vec<u8> {
        decompress_blocks(self.blocks.iter(), &self.tail)
    }

    /// Like [`Self::decompress`], but frees each block once it is decompressed.
    pub fn into_bytes(self) -> Vec<u8> {
        decompress_blocks(self.blocks.into_iter(), &self.tail)
    }
}

impl From<Vec<u8>> for CompressedBuffer {
    /// Compresses from the end and frees each block at once, so that the two forms are never both complete.
    fn from(mut bytes: Vec<u8>) -> Self {
        let tail = bytes.split_off(bytes.len() - bytes.len() % BLOCK_BYTES);
        let mut blocks = Vec::new();
        while let Some(block) = bytes.last_chunk::<BLOCK_BYTES>() {
            blocks.push(compress(block));
            bytes.truncate(bytes.len() - BLOCK_BYTES);
            bytes.shrink_to_fit();
        }
        blocks.reverse();
        Self { blocks, tail }
    }
}

impl Write for CompressedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.get(..BLOCK_BYTES - self.tail.len()).unwrap_or(bytes);
        self.tail.extend_from_slice(taken);
        if self.tail.len() == BLOCK_BYTES {
            self.blocks.push(compress(&self.tail));
            self.tail.clear();
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn compress(block: &[u8]) -> Box<[u8]> {
    compress_prepend_size(block).as_slice().into()
}

fn decompress_blocks(blocks: impl ExactSizeIterator<Item = impl AsRef<[u8]>>, tail: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(blocks.len() * BLOCK_BYTES + tail.len());
    for block in blocks {
        bytes.extend(decompress_size_prepended(block.as_ref()).expect("bytes produced by `compress` are valid"));
    }
    bytes.extend_from_slice(tail);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_and_converted_bytes_come_back_in_order() {
        let pattern = Vec::from_iter(0..251).repeat(BLOCK_BYTES / 100);
        for length in [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, 2 * BLOCK_BYTES + 1] {
            let bytes = &pattern[..length];
            let mut written = CompressedBuffer::default();
            bytes.chunks(700_001).for_each(|piece| written.write_all(piece).unwrap());
            for buffer in [written, CompressedBuffer::from(bytes.to_vec())] {
                assert_eq!((buffer.uncompressed_len(), buffer.blocks.len()), (length, length / BLOCK_BYTES));
                assert!(buffer.blocks.iter().all(|block| block.len() < BLOCK_BYTES / 16));
                assert!(buffer.decompress() == bytes, "{length}");
                assert!(buffer.into_bytes() == bytes, "{length}");
            }
        }
    }
}
