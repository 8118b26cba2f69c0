//! Stores verified views: small ones as one value, large ones in chunks.

use std::io::{self, Read, Write};

use cresset_crypto::envelope::ObjectKey;
use cresset_protocol::object::units::Units;

use crate::chunks::{BaseUnits, ChunkedView, UNITS_MIN, ViewSurvey, write_front};
use crate::db::decode_row;
use crate::error::{Result, StoreError};
use crate::objects::{NewPayload, Objects, PayloadWriter, payload_encryption_context};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::Cf;

/// A view waits in memory up to this compressed size, some 150,000 attributes, so that only its new units reach the disk.
const BUFFER_BYTES: usize = 16 << 20;
/// A base is looked for among so many of an object's newest records.
const BASE_CANDIDATES_MAX: usize = 8;

/// Takes a stored view: the bytes of [`write_front`], then the payload.
pub struct ViewWriter<'s> {
    objects: &'s Objects,
    object: ObjectRef,
    spool: PayloadWriter,
}

impl ViewWriter<'_> {
    /// Finishes a view that the caller has verified, and whose units are `units`. Large views are not verified again when they are read.
    ///
    /// `envelope` is as in [`PayloadWriter::finish_with_envelope_key`].
    pub fn finish(self, units: &Units, envelope: Option<(&ObjectKey, u64)>) -> Result<NewPayload> {
        if units.len() >= UNITS_MIN
            && let Some(survey) = ViewSurvey::summarise_and_group_units(self.spool.read_written_bytes(), units)?
        {
            return self.objects.store_in_chunks(
                &self.object,
                &survey,
                self.spool.read_written_bytes(),
                None,
                envelope,
            );
        }

        // A view that is small, or cannot be split into chunks, is stored as it was written.
        match envelope {
            Some((key, payload_bytes)) => self.spool.finish_with_envelope_key(key, payload_bytes),
            None => self.spool.finish(),
        }
    }
}

impl Write for ViewWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.spool.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.spool.flush()
    }
}

impl Objects {
    /// Like [`Objects::payload_writer`], for a view. A large one shares its unchanged units with the object's newest stored version.
    pub fn view_writer(&self, object: &ObjectRef) -> Result<ViewWriter<'_>> {
        Ok(ViewWriter {
            objects: self,
            object: *object,
            spool: self.payload_writer(object)?.with_buffer_size(BUFFER_BYTES),
        })
    }

    /// Like [`Objects::view_writer`], for a verified view that is in memory and so needs no encrypted spool. With the
    /// `base_units` of the newest stored version, that one is not read again.
    pub fn store_view(
        &self,
        object: &ObjectRef,
        share: &[u8],
        payload: &[u8],
        units: &Units,
        base_units: Option<&BaseUnits>,
    ) -> Result<NewPayload> {
        let mut front = Vec::new();
        write_front(share, payload.len() as u64, &mut front).map_err(StoreError::of_stream)?;
        let stored = || front.as_slice().chain(payload);
        if units.len() >= UNITS_MIN
            && let Some(survey) = ViewSurvey::summarise_and_group_units(stored(), units)?
        {
            return self.store_in_chunks(object, &survey, stored(), base_units, None);
        }

        let mut writer = self.payload_writer(object)?;
        writer.write_all(&front).and_then(|()| writer.write_all(payload)).map_err(StoreError::of_stream)?;
        writer.finish()
    }

    /// Stores a view in chunks that it can share with other versions.
    fn store_in_chunks(
        &self,
        object: &ObjectRef,
        survey: &ViewSurvey,
        bytes: impl Read,
        base_units: Option<&BaseUnits>,
        envelope: Option<(&ObjectKey, u64)>,
    ) -> Result<NewPayload> {
        // A spool's key has used its nonces, so the manifest needs another.
        let keys = self.keys.data_keys()?;
        let key = keys.generate_key()?;
        let context = payload_encryption_context(object);
        let cipher = keys.create_piece_cipher(&key, &context)?;
        let sealed_envelope_key = match envelope {
            Some((envelope_key, payload_bytes)) => Some((cipher.seal_envelope_key(envelope_key)?, payload_bytes)),
            None => None,
        };

        // Only the units that an earlier version lacks are written. If that is damaged, or erased at this moment, all are.
        let plan = self.find_base_version(object)?.and_then(|base| survey.plan_sharing(&base, base_units).ok());
        let stored = survey.store_in_chunks(&self.db, object.uuid, plan.unwrap_or_default(), cipher, bytes)?;
        let payload = NewPayload::from_chunks(key, context, stored);
        Ok(match sealed_envelope_key {
            Some((sealed, payload_bytes)) => payload.with_envelope_key(sealed, payload_bytes),
            None => payload,
        })
    }

    /// Reads the manifest of a version. `None` if the version is absent, erased or not stored in chunks.
    ///
    /// # Errors
    /// As [`Objects::payload`].
    pub fn chunked(&self, object: &ObjectRef) -> Result<Option<ChunkedView>> {
        let key = self.logs.object_key(object)?;
        let Some(id) = self.db.get_pieces_ref(Cf::Payload, &key)?.and_then(|pieces| pieces.chunked_id()) else {
            return Ok(None);
        };
        let record = self.db.get_row::<ObjectRecord>(Cf::Object, &key)?;
        let Some(data_key) = record.and_then(|record| record.data_key) else { return Ok(None) };

        let cipher = self.keys.data_keys()?.load_piece_cipher(data_key, &payload_encryption_context(object));
        let view = cipher.and_then(|cipher| ChunkedView::load_from_manifest(&self.db, id, cipher));
        // A readable manifest says nothing about the chunks, so it does not clear an earlier failure.
        if view.is_err() {
            self.keys.record_read_outcome(EncryptedItem::Object(*object), &view);
        }
        let mut view = view?;
        view.enable_failure_reports(&self.keys, *object);
        Ok(Some(view))
    }

    /// The newest readable chunked copy of the object from the same log.
    fn find_base_version(&self, object: &ObjectRef) -> Result<Option<ChunkedView>> {
        for row in self.db.scan_back(Cf::Object, object.uuid.as_bytes(), None).take(BASE_CANDIDATES_MAX) {
            let candidate = decode_row::<ObjectRecord>(Cf::Object, &row?.1)?.object;
            if candidate.log == object.log
                && let Ok(Some(view)) = self.chunked(&candidate)
            {
                return Ok(Some(view));
            }
        }
        Ok(None)
    }
}
