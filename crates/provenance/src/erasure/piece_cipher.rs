//! AES-256-GCM over one secret, whole or in pieces. STREAM numbering detects missing or reordered pieces and truncation.
//!
//! LZ4 comes before encryption: ciphertext does not compress, and views repeat the same field names in every unit.
//!
//! Compressed and uncompressed plaintexts are encrypted with different associated data, so neither can pass for the other and
//! nothing is decompressed before it is authenticated.

use std::path::PathBuf;

use aws_lc_rs::aead::{LessSafeKey, NONCE_LEN};
use cresset_crypto::envelope::ObjectKey;
use cresset_protocol::envelope::segment_nonce;
use lz4_flex::block::{compress_into_with_dict, decompress_into_with_dict, get_maximum_output_size};
use zeroize::Zeroizing;

use super::{
    CiphertextLayout, DataKey, DataKeyId, DataKeys, EncryptionContext, PlaintextEncoding, TAG_BYTES, aead_decrypt,
    aead_encrypt, data_keys_error,
};
use crate::error::Result;
use crate::large::MEMORY_BYTES_MAX;

/// The nonce for a secret that is not split into pieces. It may be constant, because each key encrypts only one secret.
const WHOLE_NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];
/// The nonce for encrypting the key of the secret's envelope. It cannot collide with piece nonces, which start with zeroes.
const ENVELOPE_KEY_NONCE: [u8; NONCE_LEN] = [0xff; NONCE_LEN];

/// Encrypts or decrypts one secret, with a key that is used for no other.
pub(crate) struct PieceCipher {
    key: LessSafeKey,
    context: EncryptionContext,
    key_dir: PathBuf,
}

impl PieceCipher {
    pub(crate) fn compress_and_encrypt_piece(&self, number: u32, is_last: bool, plain: &[u8]) -> Result<Vec<u8>> {
        self.compress_and_seal(CiphertextLayout::Pieces, segment_nonce(number, is_last), plain)
    }

    /// Encrypts a secret in one piece. Consumes the cipher, because further use could repeat the nonce.
    pub(crate) fn encrypt_as_single_piece(self, plain: &[u8]) -> Result<Vec<u8>> {
        self.compress_and_seal(CiphertextLayout::Whole, WHOLE_NONCE, plain)
    }

    /// Decrypts one piece, whose plaintext has `len` bytes.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if authentication fails, as for a piece from another position or secret.
    pub(crate) fn decrypt_piece(
        &self,
        number: u32,
        is_last: bool,
        len: usize,
        sealed: Vec<u8>,
    ) -> Result<Zeroizing<Vec<u8>>> {
        let encoding = if sealed.len() < len + TAG_BYTES { PlaintextEncoding::Lz4 } else { PlaintextEncoding::Plain };
        let plain =
            self.open_and_decompress(CiphertextLayout::Pieces, encoding, segment_nonce(number, is_last), sealed);
        plain.ok_or_else(|| data_keys_error(&self.key_dir))
    }

    /// Reverses [`PieceCipher::encrypt_as_single_piece`]. The encoding is not stored, so both are tried; only one authenticates.
    pub(crate) fn decrypt_single_piece(&self, sealed: Vec<u8>) -> Result<Zeroizing<Vec<u8>>> {
        let open = |encoding, sealed| self.open_and_decompress(CiphertextLayout::Whole, encoding, WHOLE_NONCE, sealed);
        let plain = open(PlaintextEncoding::Lz4, sealed.clone()).or_else(|| open(PlaintextEncoding::Plain, sealed));
        plain.ok_or_else(|| data_keys_error(&self.key_dir))
    }

    /// Encrypts the key of the envelope that the secret came in. Call it at most once: the nonce is constant.
    pub(crate) fn seal_envelope_key(&self, key: &ObjectKey) -> Result<Vec<u8>> {
        aead_encrypt(&self.key, ENVELOPE_KEY_NONCE, &self.context.plain_associated_data(), key.reveal())
            .ok_or_else(|| data_keys_error(&self.key_dir))
    }

    /// Undoes [`PieceCipher::seal_envelope_key`].
    pub(crate) fn open_envelope_key(&self, sealed: &[u8]) -> Result<ObjectKey> {
        let key = aead_decrypt(&self.key, ENVELOPE_KEY_NONCE, &self.context.plain_associated_data(), sealed.to_vec());
        let key = key.and_then(|key| key.as_slice().try_into().ok()).ok_or_else(|| data_keys_error(&self.key_dir))?;
        Ok(ObjectKey::from_revealed_bytes(key))
    }

    fn compress_and_seal(&self, layout: CiphertextLayout, nonce: [u8; NONCE_LEN], plain: &[u8]) -> Result<Vec<u8>> {
        let seal =
            |encoding, bytes| aead_encrypt(&self.key, nonce, &self.context.associated_data(layout, encoding), bytes);
        let compressed = compress_if_smaller(plain);
        let sealed = match &compressed {
            Some(compressed) => seal(PlaintextEncoding::Lz4, compressed.as_slice()),
            None => seal(PlaintextEncoding::Plain, plain),
        };
        sealed.ok_or_else(|| data_keys_error(&self.key_dir))
    }

    fn open_and_decompress(
        &self,
        layout: CiphertextLayout,
        encoding: PlaintextEncoding,
        nonce: [u8; NONCE_LEN],
        sealed: Vec<u8>,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let opened = aead_decrypt(&self.key, nonce, &self.context.associated_data(layout, encoding), sealed)?;
        match encoding {
            PlaintextEncoding::Plain => Some(opened),
            PlaintextEncoding::Lz4 => decompress(&opened),
        }
    }
}

impl DataKeys {
    /// A cipher for writing, under a key that is not persisted yet.
    pub(crate) fn create_piece_cipher(&self, key: &DataKey, context: &EncryptionContext) -> Result<PieceCipher> {
        Ok(PieceCipher { key: self.create_cipher(key)?, context: context.clone(), key_dir: self.dir.clone() })
    }

    /// A cipher for reading, under a stored key.
    ///
    /// # Errors
    /// As [`DataKeys::decrypt`].
    pub(crate) fn load_piece_cipher(&self, id: DataKeyId, context: &EncryptionContext) -> Result<PieceCipher> {
        self.create_piece_cipher(&self.load_key(id)?, context)
    }
}

const LENGTH_BYTES: usize = size_of::<u32>();

/// The length of `plain` and its LZ4 block. `None` unless that is shorter.
fn compress_if_smaller(plain: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    if plain.len() > MEMORY_BYTES_MAX {
        return None;
    }
    let length = u32::try_from(plain.len()).ok()?;

    // Allocated once: growing would leave copies of a secret behind.
    let mut out = Zeroizing::new(vec![0; LENGTH_BYTES + get_maximum_output_size(plain.len())]);
    let (head, block) = out.split_first_chunk_mut::<LENGTH_BYTES>()?;
    *head = length.to_be_bytes();
    let used = LENGTH_BYTES + compress_into_with_dict(plain, block, DICTIONARY).ok()?;
    out.truncate(used);
    (used < plain.len()).then_some(out)
}

/// Undoes [`compress_if_smaller`]. Blocks of schema 6 were made without the dictionary, and so never refer to it.
fn decompress(compressed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (head, block) = compressed.split_first_chunk::<LENGTH_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes(*head)).ok().filter(|length| *length <= MEMORY_BYTES_MAX)?;
    let mut out = Zeroizing::new(vec![0; length]);
    (decompress_into_with_dict(block, &mut out, DICTIONARY).ok()? == length).then_some(out)
}

/// Part of the disk format: stored payloads need these exact bytes. New bytes may only be prepended.
///
/// The LZ4 dictionary for data at rest: fields and values of MISP and STIX as views encode them. A small object names most of
/// its fields only once, so it has little to refer back to without one.
pub(crate) const DICTIONARY: &[u8] = b"\
    \x82\x81dtypeh\"bundle\"\x82\x81dtypek\"indicator\"\x82\x81lspec_versione\"2.1\"\x82\x81gcreatedx\x1a\"202\x82\
    \x81hmodifiedx\x1a\"202\x82\x81ncreated_by_ref\x82\x81kdescription\x82\x81lpattern_typef\"stix\"\x82\x81opattern\
    _versione\"2.1\"\x82\x81gpattern\x82\x81jvalid_fromx\x1a\"202\x82\x81kvalid_untilx\x1a\"202\x82\x81jconfidence\
    \x82\x81grevokedefalse\x82\x81dtypen\"relationship\"\x82\x81qrelationship_typek\"indicates\"\x82\x81jsource_ref\
    \x82\x81jtarget_ref\x82\x81dtypej\"identity\"\x82\x81nidentity_classgobjectssobject_marking_refs\"marking-defini\
    tion--\"indicator--\"identity--oindicator_typest\"malicious-activity\"sexternal_referencesqkill_chain_phasesflab\
    els\"[ipv4-addr:value = '\"[domain-name:value = '\"[url:value = 'https://\"[file:hashes.'SHA-256' = 'T00:00:00.0\
    00Z\"\x06uapplication/stix+json\x82\x81dtypeh\"ip-dst\"\x82\x81dtypeh\"ip-src\"\x82\x81dtypej\"hostname\"\x82\
    \x81dtypee\"url\"\x82\x81dtypee\"md5\"\x82\x81dtypef\"sha1\"\x82\x81dtypeh\"sha256\"\x82\x81dtypej\"filename\"\
    \x82\x81dtypek\"email-src\"\x82\x81dtypef\"link\"\x82\x81dtypef\"text\"\x82\x81hcategoryr\"Payload delivery\"\
    \x82\x81hcategorys\"External analysis\"\x82\x81hcategorys\"Artifacts dropped\"\x82\x81hcategoryg\"Other\"misp-ga\
    laxy:k\"tlp:clear\"k\"tlp:white\"r\"tlp:amber+strict\"k\"tlp:amber\"k\"PAP:GREEN\"eEventfObject\x82\x81mmeta-cat\
    egoryi\"network\"\x82\x81mtemplate_uuidx&\"\x82\x81ptemplate_version\x82\x81oobject_relationdnull\x06x\x1fapplic\
    ation/vnd.misp.event+json\x07\xa2\x00\x01\x01\x00\xa6\x00\x00\x01eevent\x02P\x03\x00\x04\x81eEvent\x05\x82\x81go\
    rgc_id\x82\x81forg_id\x82\x81ddatel\"202\x82\x81othreat_level_idc\"3\"\x82\x81dinfo\x82\x81ipublisheddtrue\x82\
    \x81oattribute_count\x82\x81hanalysisc\"2\"\x82\x81ldistributionc\"3\"\x82\x81sproposal_email_lockefalse\x82\x81\
    flockedefalse\x82\x81qpublish_timestampl\"17\x82\x81lextends_uuidb\"\"\x82\x81iprotecteddnull\x82\x82dOrgcdname\
    \x82\x82dOrgcduuidx&\"\xa5\x00\x03\x01ctag\x03\x00\x04\x83eEventcTag\x82\x00itlp:green\x05\x81\x82\x81dnamek\"tl\
    p:green\"\x82\x81fcolour\x82\x81jexportabledtrue\x82\x81hhide_tagefalse\x82\x81onumerical_valuednull\x82\x81iis_\
    galaxyefalse\x82\x81elocalefalse\xa6\x00\x01\x01fdomain\x02P\x03\x00\x04\x83eEventiAttributeP\x82\x81dtypeh\"dom\
    ain\"\x82\x81hcategoryr\"Network activity\"\x82\x81fto_idsdtrue\x82\x81duuidx&\"\x82\x81hevent_id\x82\x81ldistri\
    butionc\"5\"\x82\x81itimestampl\"17\x82\x81gcommentb\"\"\x82\x81psharing_group_idc\"0\"\x82\x81gdeletedefalse\
    \x82\x81sdisable_correlationefalse\x82\x81iobject_idc\"0\"\x82\x81jfirst_seendnull\x82\x81ilast_seendnull\x82\
    \x81evalue";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_gets_shorter_is_compressed() {
        let text = b"category: Network activity; ".repeat(100);
        assert_eq!(*decompress(&compress_if_smaller(&text).unwrap()).unwrap(), text);
        assert!(compress_if_smaller(b"").is_none() && compress_if_smaller(b"too short to repeat").is_none());
    }

    #[test]
    fn fields_that_occur_once_are_compressed() {
        let fields =
            b"\x82\x81gdeletedefalse\x82\x81sdisable_correlationefalse\x82\x81iobject_idc\"0\"\x82\x81jfirst_seendnull";
        let compressed = compress_if_smaller(fields).unwrap();
        assert!(compressed.len() < fields.len() / 2, "{}", compressed.len());
        assert_eq!(*decompress(&compressed).unwrap(), fields);
    }

    #[test]
    fn stored_blocks_stay_readable() {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, DICTIONARY);
        assert_eq!(
            data_encoding::HEXLOWER.encode(digest.as_ref()),
            "0c407bbcd62382a39f3f46772fa652f3b5e8f8caf5b183b57e1908429cea1cb3"
        );
        let text = b"category: Network activity; ".repeat(100);
        let of_schema_6 = [&2_800u32.to_be_bytes()[..], &lz4_flex::block::compress(&text)].concat();
        assert_eq!(*decompress(&of_schema_6).unwrap(), text);
    }

    #[test]
    fn a_wrong_length_is_refused() {
        let mut compressed = compress_if_smaller(&[7; 1_000]).unwrap();
        for length in [999, 1_001, u32::MAX] {
            compressed[..LENGTH_BYTES].copy_from_slice(&u32::to_be_bytes(length));
            assert!(decompress(&compressed).is_none(), "{length}");
        }
    }
}
