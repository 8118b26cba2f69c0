//! Opening payloads and documents piece by piece.

use std::io::{self, BufRead, Read};
use std::sync::Arc;

use zeroize::Zeroizing;

use crate::catalog::Details;
use crate::db::{Db, Held, Pieces};
use crate::erasure::{Context, DataKeyId, PieceCipher};
use crate::error::{Result, StoreError};
use crate::objects::{Objects, payload_context};
use crate::record::{Item, ObjectRecord, ObjectRef};
use crate::schema::Cf;

/// Reads a payload or document in the clear, from its beginning on. At most one piece of it is in memory, unless it is one row.
///
/// Every piece is verified before any of it is given, the end included. An error of [`io::Read`] is one for
/// [`StoreError::of_stream`]:
/// [`StoreError::PayloadLost`] also says that it was erased meanwhile.
pub struct PayloadReader {
    len: u64,
    /// The piece in hand, and how much of it was read.
    plain: Zeroizing<Vec<u8>>,
    read: usize,
    /// Those that follow.
    following: Option<Following>,
}

struct Following {
    db: Arc<Db>,
    pieces: Pieces,
    cipher: PieceCipher,
    next: u32,
}

impl PayloadReader {
    /// Octets in the clear, however much was read.
    pub const fn len(&self) -> u64 {
        self.len
    }

    /// Whether there is none.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn in_pieces(db: Arc<Db>, pieces: Pieces, cipher: PieceCipher) -> Result<Self> {
        let len = pieces.len;
        let following = Some(Following { db, pieces, cipher, next: 0 });
        let mut reader = Self { len, plain: Zeroizing::default(), read: 0, following };
        // Whether the key is the right one shows at once.
        reader.here()?;
        Ok(reader)
    }

    /// What can be read without opening another piece; nothing at the end only.
    fn here(&mut self) -> Result<&[u8]> {
        if self.read >= self.plain.len()
            && let Some(following) = &mut self.following
            && let Some(plain) = following.next()?
        {
            (self.plain, self.read) = (plain, 0);
        }
        Ok(self.plain.get(self.read..).unwrap_or_default())
    }

    /// Opens everything.
    pub(crate) fn into_whole(mut self) -> Result<Zeroizing<Vec<u8>>> {
        if self.following.is_none() && self.read == 0 {
            return Ok(self.plain);
        }
        let mut out = Zeroizing::new(Vec::new());
        let len = usize::try_from(self.len).unwrap_or(usize::MAX);
        // In one step: a vector that grows leaves copies behind.
        out.try_reserve_exact(len).map_err(|_| StoreError::Inconsistent { what: "length of a payload" })?;
        self.each(|plain| out.extend_from_slice(plain))?;
        Ok(out)
    }

    /// Opens everything and gives nothing.
    pub(crate) fn check(mut self) -> Result<()> {
        self.each(|_| {})
    }

    fn each(&mut self, mut take: impl FnMut(&[u8])) -> Result<()> {
        loop {
            let plain = self.here()?;
            let read = plain.len();
            if read == 0 {
                return Ok(());
            }
            take(plain);
            self.read += read;
        }
    }
}

impl Following {
    fn next(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>> {
        let number = self.next;
        let count = self.pieces.count();
        if u64::from(number) >= count {
            return Ok(None);
        }
        let sealed = self.pieces.piece(&self.db, number)?.ok_or(StoreError::PayloadLost)?;
        let len = self.pieces.len_of(number);
        let plain = self.cipher.open(number, u64::from(number) + 1 == count, len, sealed)?;
        if plain.len() != len {
            return Err(StoreError::PayloadLost);
        }
        self.next += 1;
        Ok(Some(plain))
    }
}

impl BufRead for PayloadReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.here().map_err(io::Error::other)
    }

    fn consume(&mut self, amount: usize) {
        self.read += amount;
    }
}

impl Read for PayloadReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}

impl Objects {
    /// Opens an object's payload for reading piece by piece.
    ///
    /// # Errors
    /// As [`Objects::payload`].
    pub fn read_payload(&self, object: &ObjectRef) -> Result<Option<PayloadReader>> {
        let reader = self.open_payload(object);
        self.keys.note_read(Item::Object(*object), &reader);
        reader
    }

    /// Opens the payloads of many versions with three reads in all. `admit` gets the position and details of each and says whether to open
    /// it; it should take only short ones. What is erased, damaged or in pieces is left out, for [`Self::read_payload`] to handle.
    pub fn open_many<T>(
        &self,
        records: &[&ObjectRecord],
        mut admit: impl FnMut(usize, &Details) -> Option<T>,
    ) -> Result<Vec<(T, Zeroizing<Vec<u8>>)>> {
        let mut admitted = Vec::new();
        let mut keys = Vec::new();
        for (number, (record, unlocked)) in records.iter().zip(self.catalog.unlock_each(records)?).enumerate() {
            let Some((token, key)) = unlocked.and_then(|(details, key)| Some((admit(number, &details)?, key))) else {
                continue;
            };
            let cipher = self.keys.data_keys()?.piece_cipher(&key, &payload_context(&record.object))?;
            keys.push(self.logs.object_key(&record.object)?);
            admitted.push((token, record.object, cipher));
        }
        let rows = self.db.get_many(Cf::Payload, &keys)?;
        let opened = admitted.into_iter().zip(rows).filter_map(|((token, object, cipher), row)| {
            let plain = cipher.open_whole(row?).ok()?;
            self.keys.note_read(Item::Object(object), &Ok(()));
            Some((token, plain))
        });
        Ok(opened.collect())
    }

    fn open_payload(&self, object: &ObjectRef) -> Result<Option<PayloadReader>> {
        let key = self.logs.object_key(object)?;
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(None) };
        let id = record.data_key.ok_or(StoreError::Erased)?;
        let held = self.db.held(Cf::Payload, &key)?.ok_or(StoreError::PayloadLost)?;
        self.open_held(id, &payload_context(object), held).map(Some)
    }

    /// Whether a data key opens what it is said to belong to. Where `erase/` was lost, a row from before names one that was never made, or
    /// that by now belongs to something else: it must neither stop the reader nor be destroyed.
    pub(crate) fn is_own_key(&self, id: DataKeyId, context: &Context, held: Held) -> Result<bool> {
        match self.open_held(id, context, held) {
            Ok(_) => Ok(true),
            Err(error) if error.is_of_one_payload() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Opens a secret wherever it is.
    pub(crate) fn open_held(&self, id: DataKeyId, context: &Context, held: Held) -> Result<PayloadReader> {
        let cipher = self.keys.data_keys()?.stored_piece_cipher(id, context)?;
        match held {
            Held::Whole(ciphertext) => {
                let plain = cipher.open_whole(ciphertext)?;
                Ok(PayloadReader { len: plain.len() as u64, plain, read: 0, following: None })
            }
            Held::Pieces(pieces) => PayloadReader::in_pieces(Arc::clone(&self.db), pieces, cipher),
        }
    }
}
