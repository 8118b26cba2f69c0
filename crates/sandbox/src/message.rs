//! What the two processes exchange. Both are the same program, so this is not a stable format.
//!
//! The parent sends a [`JobHeader`]. The child confines itself, and replies with one byte of [`Protections`]. The parent then
//! sends the request and the file, and the child its response.

use std::io::{self, Read, Write};

/// What one job may use.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Processor time. A busy machine therefore does not make a file fail.
    pub processor_seconds: u64,
    /// Memory, including the file itself.
    pub memory_bytes: u64,
    /// The size of the response, which the caller keeps in memory.
    pub response_bytes: u64,
}

/// The protections that the child has tested on itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protections {
    /// Landlock refuses access to files.
    pub has_landlock: bool,
    /// A seccomp filter refuses all system calls but those for computing, its input and its output.
    pub has_seccomp: bool,
}

impl Protections {
    pub(crate) fn to_byte(self) -> u8 {
        u8::from(self.has_landlock) | (u8::from(self.has_seccomp) << 1)
    }

    pub(crate) const fn from_byte(byte: u8) -> Self {
        Self { has_landlock: byte & 1 != 0, has_seccomp: byte & 2 != 0 }
    }
}

pub(crate) struct JobHeader {
    pub(crate) processor_seconds: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) request_bytes: u64,
    pub(crate) file_bytes: u64,
}

impl JobHeader {
    pub(crate) fn write_to(&self, output: &mut impl Write) -> io::Result<()> {
        let numbers = [self.processor_seconds, self.memory_bytes, self.request_bytes, self.file_bytes];
        output.write_all(numbers.map(u64::to_be_bytes).as_flattened())
    }

    pub(crate) fn read_from(input: &mut impl Read) -> io::Result<Self> {
        let mut numbers = [[0; 8]; 4];
        input.read_exact(numbers.as_flattened_mut())?;

        let [processor_seconds, memory_bytes, request_bytes, file_bytes] = numbers.map(u64::from_be_bytes);
        Ok(Self { processor_seconds, memory_bytes, request_bytes, file_bytes })
    }
}
